package router

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	lru "github.com/hashicorp/golang-lru/v2"

	"braid/mvcc"
)

const (
	// countsMax and countKeyMax bound what is remembered: pagers at one time, and how long their
	// keys may be. When it is full, whoever has not asked for the longest time pays for the next page.
	countsMax   = 1024
	countKeyMax = 1 << 10
	// tailsMax bounds the regions that are remembered of one list, and so all lists to 8 MiB.
	tailsMax = 256
)

// counts remembers, for answers that a limit has cut, how many keys are left behind the last one
// at the answer's revision. A client that pages through a range asks for exactly that next, and
// etcd's count is that of all keys from the page's start on: without this every page would cost
// what the whole range costs. What is remembered of a revision never changes.
//
// A client with several endpoints takes its next page elsewhere, so the next one that this node
// sees may begin anywhere. For those it remembers the keys that are left from each later region on.
type counts struct {
	left  *lru.Cache[countKey, int64]
	tails *lru.Cache[countKey, []tail] // by end and revision; each in key order, and immutable
	ends  *lru.Cache[countKey, rangeEnd]
}

// tail is the number of keys from a region's start to the end of a list.
type tail struct {
	start []byte
	keys  int64
}

func newCounts() counts {
	return counts{left: newCountCache[int64](), tails: newCountCache[[]tail](), ends: newCountCache[rangeEnd]()}
}

func newCountCache[V int64 | []tail | rangeEnd]() *lru.Cache[countKey, V] {
	cache, err := lru.New[countKey, V](countsMax)
	if err != nil {
		panic(fmt.Sprintf("router: a cache of %d counts: %v", countsMax, err))
	}
	return cache
}

// countKey names a range at a revision.
type countKey struct {
	start, end string
	toEnd      bool // of the key space; end is empty
	rev        mvcc.Revision
}

func countKeyOf(span mvcc.Span, rev mvcc.Revision) countKey {
	return countKey{start: string(span.Start), end: string(span.End), toEnd: span.End == nil, rev: rev}
}

// get returns the number of keys of a span at a revision, if it is known.
func (c counts) get(span mvcc.Span, rev mvcc.Revision) (int64, bool) {
	if c.left.Len() == 0 {
		return 0, false // most stores have no pagers, and need no key for nothing
	}
	return c.left.Get(countKeyOf(span, rev))
}

// put notes it.
func (c counts) put(span mvcc.Span, rev mvcc.Revision, n int64) {
	if len(span.Start)+len(span.End) <= countKeyMax {
		c.left.Add(countKeyOf(span, rev), n)
	}
}

// countTail is count for the regions that follow a page. A node counts them once for all pages of a list.
func (r *reader) countTail(ctx context.Context, v view, span mvcc.Span) (int64, error) {
	regions := overlapping(r.directory.Regions(), span)
	if len(regions) == 0 || len(span.End) > countKeyMax || !bytes.Equal(regions[0].Span.Start, span.Start) {
		return r.count(ctx, v, span)
	}
	list := countKeyOf(mvcc.Span{End: span.End}, v.rev)
	tails, _ := r.counts.tails.Get(list)
	if i, ok := slices.BinarySearchFunc(tails, span.Start, func(t tail, key []byte) int { return bytes.Compare(t.start, key) }); ok {
		return tails[i].keys, nil
	}
	each, err := r.countEach(ctx, v, span, regions)
	if err != nil {
		return 0, err
	}
	tails = make([]tail, min(len(regions), tailsMax))
	var total int64
	for i, keys := range slices.Backward(each) {
		total += keys
		if i < len(tails) {
			tails[i] = tail{start: regions[i].Span.Start, keys: total}
		}
	}
	r.counts.tails.Add(list, tails)
	return total, nil
}
