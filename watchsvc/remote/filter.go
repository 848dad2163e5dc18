package remote

import (
	"crypto/sha256"
	"fmt"
	"math"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/watchsvc"
	"braid/watchsvc/internal/keyset"
	"braid/watchsvc/remote/remotepb"
)

const (
	// refreshFactor is how much rarer a filter is made again although it is valid, or the last try gave none. That
	// drops the keys of watchers that have left, for under 2% of what the events cost.
	refreshFactor = 64
	// filterCacheBytes holds 64 filters of the largest size, or 100,000 of one key.
	filterCacheBytes = 16 << 20
	filterEntryBytes = 128
)

// filterID is a hash of a filter's keys, long enough that no two collide.
type filterID [16]byte

func idOf(keys keyset.Set) filterID {
	var b []byte
	for _, span := range keys {
		b = pdpb.AppendBytes(pdpb.AppendBytes(b, span.Start), span.End)
	}
	sum := sha256.Sum256(b)
	return filterID(sum[:len(filterID{})])
}

// segmentFilter decides when a segment's polls get a new filter. A watcher adds about as much to the cost of making and
// sending one as an event costs, so that waits until the region has had as many events. A quiet region therefore has
// no filter, and watchers that keep arriving cannot keep every response from being taken.
type segmentFilter struct {
	filter   *watchsvc.Filter // nil for all keys
	id       filterID
	sentTo   raftid.StoreID // has its spans
	events   int            // received or skipped since it was made
	watchers int            // at that time
	useless  bool           // the last try gave no filter
}

// observe takes the response for the segment.
func (f *segmentFilter) observe(u *update, unknownFilter bool) {
	f.events += len(u.events) + u.skipped
	if unknownFilter {
		f.sentTo = 0
	}
}

func (f *segmentFilter) valid() bool { return f.filter != nil && !f.filter.Revoked() }

// due reports whether the events have paid for a new filter.
func (f *segmentFilter) due(baseEvents int) bool {
	cost := baseEvents + f.watchers
	if f.useless || f.valid() {
		cost *= refreshFactor
	}
	return f.events >= cost
}

// renewFilters makes the filters that are due. It does not hold mu meanwhile, because local replicas need that to
// apply, and must not wait for the hub.
func (s *Service) renewFilters(due []*segment) {
	for _, g := range due {
		filter, watchers := g.feed.Filter()
		made := segmentFilter{filter: filter, watchers: watchers, useless: filter == nil}
		if filter != nil {
			made.id = idOf(filter.Keys)
		}
		s.mu.Lock()
		if old := &g.upstream.filter; old.id == made.id {
			made.sentTo = old.sentTo
		}
		g.upstream.filter = made
		s.mu.Unlock()
	}
}

// next returns the filter for a poll, and how it is sent. Both are nil for all keys.
func (f *segmentFilter) next(store raftid.StoreID) (*watchsvc.Filter, *remotepb.Filter) {
	if !f.valid() {
		return nil, nil
	}
	if f.sentTo == store {
		return f.filter, &remotepb.Filter{Id: f.id[:]}
	}
	f.sentTo = store
	sent := &remotepb.Filter{}
	for _, span := range f.filter.Keys {
		sent.Spans = append(sent.Spans, &remotepb.Span{Start: span.Start, End: span.End})
	}
	return f.filter, sent
}

// filterCache holds the filters that subscribers have sent. Its zero value is empty.
type filterCache struct {
	mu    sync.Mutex
	lru   *simplelru.LRU[filterID, keyset.Set]
	bytes int
}

// resolve returns the keys of a filter, or nil if it has only an id that is not cached.
func (c *filterCache) resolve(f *remotepb.Filter) (keyset.Set, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lru == nil {
		lru, err := simplelru.NewLRU(math.MaxInt, func(_ filterID, keys keyset.Set) { c.bytes -= keys.Bytes() + filterEntryBytes })
		if err != nil {
			return nil, err
		}
		c.lru = lru
	}
	if len(f.Spans) == 0 {
		if len(f.Id) != len(filterID{}) {
			return nil, fmt.Errorf("watch: a filter's id has %d bytes", len(f.Id))
		}
		keys, _ := c.lru.Get(filterID(f.Id))
		return keys, nil
	}
	spans := make([]mvcc.Span, len(f.Spans))
	for i, span := range f.Spans {
		spans[i].Start = span.GetStart()
		if len(span.GetEnd()) > 0 {
			spans[i].End = span.End
		}
	}
	keys := keyset.New(spans)
	id := idOf(keys)
	c.lru.Remove(id)
	c.lru.Add(id, keys)
	c.bytes += keys.Bytes() + filterEntryBytes
	for c.bytes > filterCacheBytes {
		c.lru.RemoveOldest()
	}
	return keys, nil
}
