package summary

import (
	"slices"
	"sort"
	"sync"

	"braid/mvcc"
)

// blocksMin is how many summaries fit in a cache, however many keys their blocks have.
const blocksMin = 8

// Cache builds summaries on demand. When full it keeps the newest blocks, which every watcher that catches up reads.
// An LRU cache would be emptied by each long read. Its methods may be called from any goroutine.
type Cache struct {
	walk     Walk
	bytesMax int

	building sync.Mutex // held during a walk, so that readers share it

	mu        sync.Mutex
	summaries []*summary // by start
	bytes     int
	pending   mvcc.Revision // the start of the block being walked
	outdated  bool          // records were added to it since the walk began
}

// NewCache returns an empty cache.
func NewCache(walk Walk, bytesMax int) *Cache { return &Cache{walk: walk, bytesMax: bytesMax} }

// Run is the revisions in [From, To).
type Run struct{ From, To mvcc.Revision }

// BlockStart returns the first revision of a revision's block.
func BlockStart(rev mvcc.Revision) mvcc.Revision { return rev - rev%BlockRevisions }

// Next returns the next run that a reader of span must walk: no revision in [from, run.From) changed span. The run
// ends above from, and may be empty. Next summarizes at most one block, which begins below limit, and returns the
// number of records that it waited for.
func (c *Cache) Next(span mvcc.Span, from, limit mvcc.Revision) (run Run, records int, err error) {
	for from < limit {
		start := BlockStart(from)
		s, wanted := c.lookUp(start)
		if wanted {
			s, err = c.build(start)
		}
		if s == nil {
			return Run{from, start + BlockRevisions}, 0, err
		}
		run = s.next(span, from)
		if wanted {
			return run, s.records, nil
		}
		if run.From < run.To {
			return run, 0, nil
		}
		from = run.To
	}
	return Run{from, mvcc.Latest}, 0, nil
}

// lookUp returns a block's summary, or else whether the cache would keep one.
func (c *Cache) lookUp(start mvcc.Revision) (s *summary, wanted bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := c.searchLocked(start)
	if i < len(c.summaries) && c.summaries[i].start == start {
		return c.summaries[i], false
	}
	return nil, i > 0 || c.bytes+c.bytesMax/blocksMin <= c.bytesMax
}

func (c *Cache) searchLocked(start mvcc.Revision) int {
	return sort.Search(len(c.summaries), func(i int) bool { return c.summaries[i].start >= start })
}

func (c *Cache) build(start mvcc.Revision) (*summary, error) {
	c.building.Lock()
	defer c.building.Unlock()
	if s, wanted := c.lookUp(start); !wanted {
		return s, nil
	}
	c.mu.Lock()
	c.pending, c.outdated = start, false
	c.mu.Unlock()
	s, err := summarize(c.walk, start, c.bytesMax/blocksMin)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.outdated {
		return s, nil // still right for this reader, which began before those records were added
	}
	c.summaries = slices.Insert(c.summaries, c.searchLocked(start), s)
	c.bytes += s.bytes
	for c.bytes > c.bytesMax {
		c.deleteLocked(0, 1)
	}
	return s, nil
}

// Forget must be called after records with revisions in [first, last] have become visible to Walk.
func (c *Cache) Forget(first, last mvcc.Revision) {
	first, last = BlockStart(first), BlockStart(last)
	c.mu.Lock()
	defer c.mu.Unlock()
	if first <= c.pending && c.pending <= last {
		c.outdated = true
	}
	c.deleteLocked(c.searchLocked(first), c.searchLocked(last+1))
}

func (c *Cache) deleteLocked(i, j int) {
	for _, s := range c.summaries[i:j] {
		c.bytes -= s.bytes
	}
	c.summaries = slices.Delete(c.summaries, i, j)
}
