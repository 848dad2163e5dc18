package router

import (
	"context"
	"slices"

	"braid/mvcc"
)

// rangeEnd is where the last keys of a range lie.
type rangeEnd struct {
	keys  int64     // of the whole range
	span  mvcc.Span // contains the last limit of them
	limit int64
}

// findEnd narrows a span to the regions that hold its last keys. The response needs the count of every region anyway.
// It reports false for a span within one region, whose replica finds the keys and counts in one read. stable says that
// the view is exactly that of its revision, so that the result may be remembered.
func (r *reader) findEnd(ctx context.Context, v view, span mvcc.Span, limit int64, stable bool) (end rangeEnd, found bool, err error) {
	regions := overlapping(r.directory.Regions(), span)
	if len(regions) <= 1 {
		return end, false, nil
	}
	key := countKeyOf(span, v.rev)
	if known, ok := r.counts.ends.Get(key); ok && known.limit == limit {
		return known, true, nil
	}
	each, err := r.countEach(ctx, v, span, regions)
	if err != nil {
		return end, false, err
	}
	first, last := len(regions)-1, len(regions)-1
	for i, keys := range slices.Backward(each) {
		if end.keys == 0 {
			last = i
		}
		if end.keys == 0 || keys > 0 && end.keys < limit {
			first = i
		}
		end.keys += keys
	}
	end.limit, end.span = limit, span.Intersect(mvcc.Span{Start: regions[first].Span.Start, End: regions[last].Span.End})
	if stable && len(span.Start)+len(span.End) <= countKeyMax {
		end.span = mvcc.Span{Start: slices.Clone(end.span.Start), End: slices.Clone(end.span.End)} // not the request's memory
		r.counts.ends.Add(key, end)
	}
	return end, true, nil
}
