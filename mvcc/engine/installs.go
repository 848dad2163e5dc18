package engine

import (
	"slices"
	"sync"

	"braid/mvcc"
)

// installs keeps collections and imports of overlapping spans apart: a collection abandons the
// ranges that meet an import.
type installs struct {
	mu      sync.Mutex // held over each commit of a collection
	running []mvcc.Span
	gcs     []*gcRun
}

// gcRun is a collection that is under way.
type gcRun struct {
	replaced []mvcc.Span // imports that it has not seen yet; guarded by installs.mu
}

func overlaps(a, b mvcc.Span) bool { return !a.Intersect(b).Empty() }

func (i *installs) begin(span mvcc.Span) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.running = append(i.running, span)
	for _, g := range i.gcs {
		g.replaced = append(g.replaced, span)
	}
}

func (i *installs) end(span mvcc.Span) {
	i.mu.Lock()
	defer i.mu.Unlock()
	n := slices.IndexFunc(i.running, func(s mvcc.Span) bool { return s.Covers(span) && span.Covers(s) })
	i.running = slices.Delete(i.running, n, n+1)
}

func (i *installs) beginGC() *gcRun {
	i.mu.Lock()
	defer i.mu.Unlock()
	g := &gcRun{replaced: slices.Clone(i.running)}
	i.gcs = append(i.gcs, g)
	return g
}

// abandonLocked marks the ranges that have met an import since the last call, and reports whether there were any.
func (g *gcRun) abandonLocked(ranges []mvcc.GCRange) (found bool) {
	for _, span := range g.replaced {
		for i := range ranges {
			if r := &ranges[i]; !r.Abandoned && overlaps(r.Span, span) {
				r.Abandoned, found = true, true
			}
		}
	}
	g.replaced = nil
	return found
}

func (i *installs) endGC(g *gcRun) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.gcs = slices.DeleteFunc(i.gcs, func(x *gcRun) bool { return x == g })
}
