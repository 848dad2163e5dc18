package summary

import (
	"slices"
	"sort"
	"sync"

	"braid/mvcc"
)

// summariesMin is how many summaries fit in a cache, however many keys their records name.
const summariesMin = 8

// Cache builds summaries on demand. When full it keeps the newest, which every watcher that catches up reads.
// An LRU cache would be emptied by each long read. Its methods may be called from any goroutine.
type Cache struct {
	walk     Walk
	bytesMax int

	building sync.Mutex // held during a walk, so that readers share it

	mu        sync.Mutex
	summaries []summary // in order, and disjoint
	bytes     int
	pending   Run // is being walked
	outdated  Run // covers the records that were added to pending since the walk began
}

// NewCache returns an empty cache.
func NewCache(walk Walk, bytesMax int) *Cache { return &Cache{walk: walk, bytesMax: bytesMax} }

// Next returns the next run that a reader of span must walk: no record in [from, run.From) names a key of span. The
// run ends after from, and may be empty. Next builds at most one summary, which ends by limit, and returns the number
// of records that it waited for.
func (c *Cache) Next(span mvcc.Span, from, limit mvcc.EventID) (run Run, records int, err error) {
	for from.Before(limit) {
		s, found, wanted := c.lookUp(from, limit)
		if wanted {
			return c.build(span, from, limit)
		}
		if !found {
			return s.Run, 0, nil
		}
		if run = s.next(span, from); !run.empty() {
			return run, 0, nil
		}
		from = run.To
	}
	return Run{from, mvcc.EventID{Rev: mvcc.Latest}}, 0, nil
}

// lookUp returns the summary of a position. If there is none, it returns only the run that lacks one, and whether the
// cache would keep its summary.
func (c *Cache) lookUp(from, limit mvcc.EventID) (s summary, found, wanted bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := c.searchLocked(from)
	if i < len(c.summaries) {
		if !from.Before(c.summaries[i].From) {
			return c.summaries[i], true, false
		}
		limit = earlier(limit, c.summaries[i].From)
	}
	return summary{Run: Run{from, limit}}, false, i > 0 || c.bytes+c.bytesMax/summariesMin <= c.bytesMax
}

// searchLocked returns the place of the first summary that ends after a position.
func (c *Cache) searchLocked(at mvcc.EventID) int {
	return sort.Search(len(c.summaries), func(i int) bool { return at.Before(c.summaries[i].To) })
}

// build is Next for a position that had no summary.
func (c *Cache) build(span mvcc.Span, from, limit mvcc.EventID) (Run, int, error) {
	c.building.Lock()
	defer c.building.Unlock()
	missing, found, wanted := c.lookUp(from, limit)
	switch {
	case found:
		return missing.next(span, from), 0, nil
	case !wanted:
		return missing.Run, 0, nil
	}
	c.setPending(missing.Run)
	defer c.setPending(Run{})
	s, err := summarize(c.walk, missing.Run, c.bytesMax/summariesMin)
	if err != nil {
		return Run{}, 0, err
	}
	if len(s.ranks) < RecordsMin && s.To == missing.To {
		return s.Run, len(s.ranks), nil
	}
	c.mu.Lock()
	at := c.searchLocked(from)
	c.replaceLocked(at, at, s.without(c.outdated))
	c.mu.Unlock()
	// All of it is right for this reader, which began before any records were added.
	return s.next(span, from), len(s.ranks), nil
}

func (c *Cache) setPending(run Run) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pending, c.outdated = run, Run{}
}

// Forget must be called after records with revisions in [first, last] have become visible to Walk. What the summaries
// say of other revisions stays, because regions that share a store commit slightly out of order all the time.
func (c *Cache) Forget(first, last mvcc.Revision) {
	added := Run{mvcc.EventID{Rev: first}, mvcc.EventID{Rev: min(last, mvcc.Latest-1) + 1}}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case !added.From.Before(c.pending.To) || !c.pending.From.Before(added.To):
	case c.outdated.empty():
		c.outdated = added
	default:
		c.outdated = Run{earlier(c.outdated.From, added.From), later(c.outdated.To, added.To)}
	}
	var remains []summary
	start := c.searchLocked(added.From)
	end := start
	for ; end < len(c.summaries) && c.summaries[end].From.Before(added.To); end++ {
		remains = append(remains, c.summaries[end].without(added)...)
	}
	c.replaceLocked(start, end, remains)
}

// replaceLocked replaces the summaries in [i, j), and then drops the oldest until the rest fit.
func (c *Cache) replaceLocked(i, j int, with []summary) {
	for _, s := range c.summaries[i:j] {
		c.bytes -= s.uncache()
	}
	for _, s := range with {
		c.bytes += s.cache()
	}
	c.summaries = slices.Replace(c.summaries, i, j, with...)
	dropped := 0
	for ; c.bytes > c.bytesMax; dropped++ {
		c.bytes -= c.summaries[dropped].uncache()
	}
	c.summaries = slices.Delete(c.summaries, 0, dropped)
}

// cache returns the memory that the summary adds to the cache. The remains of one summary pay once for their slices.
func (s summary) cache() int {
	*s.cached++
	if *s.cached > 1 {
		return summaryBytes
	}
	return s.bytes
}

// uncache is the inverse of cache.
func (s summary) uncache() int {
	*s.cached--
	if *s.cached > 0 {
		return summaryBytes
	}
	return s.bytes
}
