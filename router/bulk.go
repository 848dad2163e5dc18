package router

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
	"braid/region/regionpb"
)

// An attempt lists its first effects key by key. Beyond Options.BulkKeys or BulkBytes it only counts what it deletes,
// and the replicas find the keys themselves (T8).

// errListFull stops a deletion at the first key that is not listed.
var errListFull = errors.New("router: too many effects to list")

func (o *Options) listFull(effects, bytes int) bool {
	return effects >= o.BulkKeys || bytes >= o.BulkBytes
}

// deleteUnlisted deletes the keys of a span with bulk effects, and returns their number. Keys that the transaction
// wrote before are left out of those, and deleted one by one at their place in key order.
func (e *evaluation) deleteUnlisted(ctx context.Context, span mvcc.Span) (deleted int64, err error) {
	var effects []regionpb.Effect
	for key := range e.written.in(span) {
		e.cleared.add(mvcc.Key(key))
		if kv := e.own[string(key)]; kv != nil {
			effects = append(effects, regionpb.Effect{Key: key, Delete: true, Detach: kv.Lease})
			e.own[string(key)] = nil
		}
	}
	var pieces []mvcc.Span
	for _, gap := range e.cleared.gaps(span) {
		for i := partOf(e.locked, gap.Start); i < len(e.locked); i++ {
			piece := gap.Intersect(e.locked[i].region.Span)
			if piece.Empty() {
				break
			}
			pieces = append(pieces, piece)
		}
	}
	counts, err := e.r.reader.countLocked(ctx, e.p, pieces)
	if err != nil {
		return 0, err
	}
	for i, n := range counts {
		if n > 0 {
			effects = append(effects, regionpb.BulkDelete(pieces[i], 0, n))
		}
	}
	slices.SortFunc(effects, func(a, b regionpb.Effect) int { return bytes.Compare(a.Key, b.Key) })
	for i := range effects {
		deleted += effects[i].Events()
	}
	e.effects = append(e.effects, effects...)
	return deleted, nil
}

// countLocked counts the keys of locked spans. It reads each replica's newest state, which equals that at the point
// and cannot be compacted away. If a lock was lost, the prepare fails (T1). It scans, because replicas delete no more
// keys than it finds, and a stored count could be wrong (T8).
func (r *reader) countLocked(ctx context.Context, p point, spans []mvcc.Span) ([]int64, error) {
	counts := make([]int64, len(spans))
	err := inParallel(ctx, r.opts.CountWorkers, len(spans), func(ctx context.Context, i int) error {
		sum, _, err := r.measureSpan(ctx, p.view(0), spans[i], byScan)
		counts[i] = sum.Keys
		return err
	})
	return counts, err
}

// deleteSelection always includes the leases, from which the keys are detached.
func deleteSelection(values bool) selection { return selection{noValues: !values} }

// deleteSpan deletes the keys of a range. keep, if not nil, gets each of them with its value.
func (e *evaluation) deleteSpan(ctx context.Context, span mvcc.Span, keep func(*mvccpb.KeyValue) error) (deleted int64, err error) {
	var unlisted *mvcc.Span
	// A scan for each gap is affordable, because the gap then closes.
	err = e.each(ctx, deleteSelection(keep != nil), span, e.cleared.gaps(span), func(kv *mvccpb.KeyValue) error {
		if unlisted == nil && e.r.opts.listFull(len(e.effects), e.bytes) {
			markLong(ctx)
			if unlisted = (&mvcc.Span{Start: kv.Key, End: span.End}); keep == nil {
				return errListFull
			}
		}
		if keep != nil {
			if err := keep(kv); err != nil || unlisted != nil {
				return err
			}
		}
		deleted++
		e.write(regionpb.Effect{Key: kv.Key, Delete: true, Detach: kv.Lease}, nil)
		return nil
	})
	if unlisted != nil && (err == nil || errors.Is(err, errListFull)) {
		var n int64
		n, err = e.deleteUnlisted(ctx, *unlisted)
		deleted += n
	}
	e.cleared.add(span)
	e.written.remove(span)
	return deleted, err
}
