package remote

import (
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/watchsvc"
	"braid/watchsvc/remote/remotepb"
)

// A live watch response holds one revision, so looking up its previous values would cost a round
// trip per write. After one such lookup, polls of the region bring previous values with the events.
// They are only a cache: whatever is missing is looked up.

const (
	// previousFor is how long polls bring a region's previous values after a remote lookup.
	previousFor = time.Minute
	// previousPerPoll bounds the engine reads for one response.
	previousPerPoll = 512
	// previousBytes bounds each of the cache's two generations.
	previousBytes      = 8 << 20
	previousEntryBytes = 192
	// previousReaders is how many regions can be read at once, as many as a stream may prefetch with.
	previousReaders = watchsvc.PrefetchersMax
)

type versionKey struct {
	key string
	at  mvcc.Revision
}

// previousValues caches the values that this store has received or sent. Its zero value is empty.
type previousValues struct {
	// reading makes the responses for one region take turns, so that the later ones find the values cached.
	reading [previousReaders]sync.Mutex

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
	v := c.get(l.Key, l.At)
	if v != nil {
		setVersion(l, v)
	}
	return v != nil
}

// get returns a cached version, or nil.
func (c *previousValues) get(key []byte, at mvcc.Revision) *remotepb.Version {
	c.mu.Lock()
	defer c.mu.Unlock()
	if v := c.young[versionKey{string(key), at}]; v != nil {
		return v
	}
	return c.old[versionKey{string(key), at}]
}

// previousOf returns the previous values of a response's events in some regions, as far as they fit. Those that it
// reads are cached for the other subscribers.
func (s *Server) previousOf(updates []update, regions []uint64) (values []*remotepb.Previous) {
	budget := s.cfg.PageBytes
	for i := range updates {
		if _, wanted := slices.BinarySearch(regions, uint64(updates[i].region)); wanted && len(updates[i].events) > 0 {
			values, budget = s.appendPrevious(values, &updates[i], budget)
		}
	}
	return values
}

// appendPrevious appends the previous values of one update, and returns what is left of the budget.
func (s *Server) appendPrevious(values []*remotepb.Previous, u *update, budget int) ([]*remotepb.Previous, int) {
	reading := &s.previous.reading[uint64(u.region)%previousReaders]
	reading.Lock()
	defer reading.Unlock()
	missing := &remotepb.LookupRequest{Region: uint64(u.region)}
	for _, v := range u.events {
		if v.Create == v.Mod || budget <= 0 || len(values)+len(missing.Lookups) >= previousPerPoll {
			continue
		}
		l := &remotepb.Lookup{Key: v.Key, Revision: int64(v.Mod - 1)}
		if cached := s.previous.get(v.Key, v.Mod-1); cached != nil {
			values = append(values, &remotepb.Previous{Lookup: l, Version: cached})
			budget -= len(cached.Value) + eventOverheadBytes
		} else {
			missing.Lookups = append(missing.Lookups, l)
		}
	}
	if len(missing.Lookups) == 0 {
		return values, budget
	}
	found, err := s.lookUp(missing, budget)
	if err != nil {
		s.cfg.Logger.Warn("failed to read previous values", zap.Uint64("region", missing.Region), zap.Error(err))
		return values, budget
	}
	cached := len(values)
	for i, v := range found.Versions {
		budget -= len(v.Value) + eventOverheadBytes
		if missing.Lookups[i].Revision >= found.Floor {
			values = append(values, &remotepb.Previous{Lookup: missing.Lookups[i], Version: v})
		}
	}
	s.previous.add(values[cached:])
	return values, budget
}
