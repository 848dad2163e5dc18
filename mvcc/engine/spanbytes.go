package engine

import (
	"errors"
	"fmt"

	"braid/mvcc"
)

// Pebble's estimate includes the whole block at each end of a span, in every table, with the values that it refers to.
// Many small regions would each be charged for the same blocks.
const (
	// edgeShare makes Pebble's estimate good enough if those blocks are at most a quarter of it.
	edgeShare = 4
	// sizedVersionsMax limits the scan of a smaller span to about a millisecond.
	sizedVersionsMax = 8192
)

// SpanBytes estimates what the versions of a span take on the disk, old ones included. The estimates of all spans add up to
// about that of the store. What was not flushed yet counts as it will afterwards.
func (e *Engine) SpanBytes(span mvcc.Span) (uint64, error) {
	lower, upper := appendUserLower(nil, span), appendUserUpper(nil, span)
	keys, all := e.unflushed.between(lower, upper)
	fresh, freshErr := e.sizeOnceFlushed(keys, upper)
	flushed, err := e.flushedBytes(span, int64(len(keys))*e.unflushed.stride, int64(all)*e.unflushed.stride)
	if err := errors.Join(freshErr, err); err != nil {
		return 0, fmt.Errorf("engine: size of %v: %w", span, err)
	}
	return flushed + fresh, nil
}

// flushedBytes estimates the size of a span in tables, given the logical bytes of the span and of the store in memtables.
func (e *Engine) flushedBytes(span mvcc.Span, spanUnflushed, allUnflushed int64) (uint64, error) {
	lower, upper := appendUserLower(nil, span), appendUserUpper(nil, span)
	blocks, err := e.db.EstimateDiskUsage(lower, upper)
	if err != nil || blocks == 0 {
		return 0, err
	}
	first, firstErr := e.db.EstimateDiskUsage(lower, lower)
	last, lastErr := e.db.EstimateDiskUsage(upper, upper)
	if err := errors.Join(firstErr, lastErr); err != nil {
		return 0, err
	}
	edges := min(first+last, 2*blocks) // an LSM compaction may have ended between the estimates
	if blocks >= edgeShare*edges {
		return blocks - edges/2, nil
	}
	var logical, versions int64
	err = e.Sizes(span, 0, false, func(_ *mvcc.Version, size int64, _ bool) bool {
		logical += size
		versions++
		return versions < sizedVersionsMax
	})
	if err != nil || versions == sizedVersionsMax {
		return blocks - edges/2, err
	}
	// The span is taken to compress as well as the store.
	all, err := e.db.EstimateDiskUsage([]byte{spaceUser}, []byte{spaceUser + 1})
	share := float64(max(logical-spanUnflushed, 0)) / float64(max(e.LogicalBytes()-allUnflushed, 1))
	return min(blocks, uint64(share*float64(all))), err
}
