package keycount

import (
	"bytes"
	"sort"
	"sync"

	"braid/mvcc"
)

// Index holds the key counts of one replica. The replica must report each revision's changes before anyone counts at
// that revision, and may report them before they are visible (S7). A nil Index caches nothing.
type Index struct {
	cache *Cache

	mu     sync.Mutex
	span   mvcc.Span
	chunks []*chunk // cover span in key order; empty before Reset and after Close
	joined int      // len(chunks) after the last joinLocked
	gaps   *gapSet  // nil before Reset and after Close
}

// NewIndex returns an index that caches nothing until it is Reset.
func (c *Cache) NewIndex() *Index { return &Index{cache: c} }

// Reset forgets all counts. From now on the caller reports every change of span above rev.
func (x *Index) Reset(span mvcc.Span, rev mvcc.Revision) {
	x.replace(span, []*chunk{newChunk(span.Start, rev)}, &gapSet{forgotten: rev})
}

// Close returns the index's memory to the cache.
func (x *Index) Close() { x.replace(mvcc.Span{}, nil, nil) }

func (x *Index) replace(span mvcc.Span, chunks []*chunk, gaps *gapSet) {
	if x == nil {
		return
	}
	x.cache.mu.Lock()
	defer x.cache.mu.Unlock()
	x.mu.Lock()
	x.span, x.chunks, x.joined = span, chunks, len(chunks)
	x.gaps = gaps
	x.mu.Unlock()
	x.cache.chargeLocked(x, -x.cache.divided[x])
	x.cache.fitLocked()
}

// Apply reports a write. A tombstone must delete a live key, and a first version must not replace one.
func (x *Index) Apply(v *mvcc.Version) {
	if x == nil || v.Version > 1 {
		return
	}
	delta := int64(1)
	if v.Tombstone() {
		delta = -1
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if i := x.findLocked(v.Key); i >= 0 {
		x.chunks[i].add(v.Mod, delta)
		if delta > 0 {
			x.gaps.create(v.Key, v.Mod)
		}
	}
}

// Invalidate reports that rev creates or deletes unknown keys of span.
func (x *Index) Invalidate(span mvcc.Span, rev mvcc.Revision) {
	if x == nil {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	span = span.Intersect(x.span)
	if x.gaps != nil {
		x.gaps.invalidate(span, rev)
	}
	for i := x.findLocked(span.Start); i >= 0 && i < len(x.chunks) && !x.spanLocked(i).Intersect(span).Empty(); i++ {
		c := x.chunks[i]
		c.exact, c.since, c.last = false, max(c.since, rev), max(c.last, rev)
	}
}

// findLocked returns the position of the chunk that contains key, or -1.
func (x *Index) findLocked(key []byte) int {
	if !x.span.Contains(key) {
		return -1
	}
	return sort.Search(len(x.chunks), func(i int) bool { return bytes.Compare(x.chunks[i].start, key) > 0 }) - 1
}

func (x *Index) spanLocked(i int) mvcc.Span {
	if i+1 < len(x.chunks) {
		return mvcc.Span{Start: x.chunks[i].start, End: x.chunks[i+1].start}
	}
	return mvcc.Span{Start: x.chunks[i].start, End: x.span.End}
}

// joinLocked joins neighbours that together have at most size keys. It also needs the cache's lock.
func (x *Index) joinLocked(size int64) {
	kept := []*chunk{x.chunks[0]}
	var freed int64
	for _, c := range x.chunks[1:] {
		if prev := kept[len(kept)-1]; prev.keys+c.keys <= size {
			kept[len(kept)-1] = prev.join(c)
			freed += c.bytes()
		} else {
			kept = append(kept, c)
		}
	}
	x.chunks, x.joined = kept, len(kept)
	x.cache.chargeLocked(x, -freed)
}
