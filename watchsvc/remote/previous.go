package remote

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/watchsvc"
	"braid/watchsvc/remote/remotepb"
)

// A live watch response holds one revision, so looking up its previous values would cost a round
// trip per write. After one such lookup, polls of the region bring previous values with the events.
// They are only a cache: whatever is missing is looked up.

const (
	// previousVersion begins a remotepb.PollRequest, in place of wireVersion.
	previousVersion = 3
	// previousFor is how long polls bring a region's previous values after a remote lookup.
	previousFor = time.Minute
	// previousPerPoll bounds the engine reads for one response, which delay other polls.
	previousPerPoll = 512
	// previousBytes bounds each of the cache's two generations.
	previousBytes      = 8 << 20
	previousEntryBytes = 192
)

type versionKey struct {
	key string
	at  mvcc.Revision
}

// previousValues is the subscriber's cache. Its zero value is empty.
type previousValues struct {
	mu          sync.Mutex
	wantedUntil map[pdpb.RegionID]time.Duration
	young, old  map[versionKey]*remotepb.Version
	youngBytes  int
}

func (c *previousValues) want(id pdpb.RegionID, now time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.wantedUntil == nil {
		c.wantedUntil = map[pdpb.RegionID]time.Duration{}
	}
	c.wantedUntil[id] = now + previousFor
}

// wanted returns the regions of a poll that need previous values.
func (c *previousValues) wanted(cursors []cursor, now time.Duration) (regions []uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.wantedUntil, func(_ pdpb.RegionID, until time.Duration) bool { return until < now })
	for _, cur := range cursors {
		if _, ok := c.wantedUntil[cur.region]; ok {
			regions = append(regions, uint64(cur.region))
		}
	}
	return regions
}

func (c *previousValues) add(values []*remotepb.Previous) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range values {
		if c.young == nil || c.youngBytes >= previousBytes {
			c.old, c.young, c.youngBytes = c.young, map[versionKey]*remotepb.Version{}, 0
		}
		c.young[versionKey{string(p.Lookup.GetKey()), mvcc.Revision(p.Lookup.GetRevision())}] = p.Version
		c.youngBytes += len(p.Lookup.GetKey()) + len(p.Version.GetValue()) + previousEntryBytes
	}
}

// resolve fills in a lookup and reports whether it could.
func (c *previousValues) resolve(l *watchsvc.Lookup) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, generation := range [...]map[versionKey]*remotepb.Version{c.young, c.old} {
		if v := generation[versionKey{string(l.Key), l.At}]; v != nil {
			setVersion(l, v)
			return true
		}
	}
	return false
}

// encodePoll returns a poll's payload and the decoder of its response.
func (s *Service) encodePoll(q *pollRequest) ([]byte, func([]byte, []cursor) ([]update, error)) {
	plain := q.append(nil)
	regions := s.previous.wanted(q.regions, s.cfg.Clock.Now())
	if len(regions) == 0 {
		return plain, decodeUpdates
	}
	payload, err := proto.MarshalOptions{}.MarshalAppend([]byte{previousVersion}, &remotepb.PollRequest{Poll: plain, Regions: regions})
	return payload, func(data []byte, cursors []cursor) ([]update, error) {
		var resp remotepb.PollResponse
		if err := errors.Join(err, proto.Unmarshal(data, &resp)); err != nil {
			return nil, err
		}
		s.previous.add(resp.Previous)
		return decodeUpdates(resp.Updates, cursors)
	}
}

// decodePoll also returns the regions that need previous values, sorted.
func decodePoll(payload []byte) (*pollRequest, []uint64, error) {
	req := remotepb.PollRequest{Poll: payload}
	if len(payload) > 0 && payload[0] == previousVersion {
		if err := proto.Unmarshal(payload[1:], &req); err != nil {
			return nil, nil, err
		}
	}
	slices.Sort(req.Regions)
	q, err := decodePollRequest(req.Poll)
	return q, req.Regions, err
}

// encodeUpdates encodes the response to a poll, with the previous values of some regions.
func (s *Service) encodeUpdates(updates []update, regions []uint64) ([]byte, error) {
	plain := appendUpdates(nil, updates)
	if len(regions) == 0 {
		return plain, nil
	}
	resp := &remotepb.PollResponse{Updates: plain}
	budget := s.cfg.PageBytes
	for _, u := range updates {
		if _, wanted := slices.BinarySearch(regions, uint64(u.region)); !wanted || len(u.events) == 0 {
			continue
		}
		req := &remotepb.LookupRequest{Region: uint64(u.region)}
		for _, v := range u.events {
			if v.Create != v.Mod && len(resp.Previous)+len(req.Lookups) < previousPerPoll {
				req.Lookups = append(req.Lookups, &remotepb.Lookup{Key: v.Key, Revision: int64(v.Mod - 1)})
			}
		}
		found, err := s.lookUp(req, budget)
		if err != nil {
			s.cfg.Logger.Warn("failed to read previous values", zap.Uint64("region", req.Region), zap.Error(err))
			continue
		}
		for i, v := range found.Versions {
			if budget -= len(v.Value) + eventOverheadBytes; req.Lookups[i].Revision >= found.Floor {
				resp.Previous = append(resp.Previous, &remotepb.Previous{Lookup: req.Lookups[i], Version: v})
			}
		}
	}
	return proto.Marshal(resp)
}
