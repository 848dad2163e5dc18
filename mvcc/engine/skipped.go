package engine

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"braid/mvcc/engine/internal/skipped"
)

// MVCC GC and ended leases leave Pebble deletions, which reads step over until an LSM compaction takes them to the last
// level. They are too small for Reclaim. Pebble's own compactions of dense deletions miss them too, because those see
// neither the memtable nor a dense run in a large table.

const (
	// stepsPerMove is what NextPrefix counts for a key with several versions, and so no waste.
	stepsPerMove = 2
	// wastedStepsMin take a few microseconds, which is little beside the rest of a request.
	wastedStepsMin = 64
)

// waste is what reads of the latest state have stepped over.
type waste struct {
	steps  atomic.Int64 // since Open
	ledger skipped.Ledger
}

// noteWaste takes an iterator that has moved forward from first, either to its position or until last.
func (r reader) noteWaste(it *pebble.Iterator, first, last []byte) {
	if r.waste == nil {
		return
	}
	counts := it.Stats().ForwardStepCount
	steps := int64(counts[pebble.InternalIterCall] - stepsPerMove*counts[pebble.InterfaceCall])
	if steps < wastedStepsMin {
		return
	}
	if it.Valid() {
		last = it.Key()
	}
	r.waste.steps.Add(steps)
	r.waste.ledger.Add(skipped.Span{First: first[:splitKey(first)], Last: last[:splitKey(last)], Steps: steps})
}

// CompactSkipped removes the deletions on which reads have wasted about as much CPU as that takes. Call it
// periodically. It does nothing on a disk that is short of space.
func (r *Reclaimer) CompactSkipped(ctx context.Context) error {
	r.running.Lock()
	defer r.running.Unlock()
	round := r.engine.waste.ledger.Begin()
	if round == nil {
		return nil
	}
	defer round.End()
	if r.engine.spaceIsShort() {
		return nil
	}
	ctx, end := r.beginRewrites(ctx)
	defer end()
	if err := r.compactRound(ctx, round); err != nil {
		return fmt.Errorf("engine: compact deletions: %w", cmp.Or(context.Cause(ctx), err))
	}
	return nil
}

func (r *Reclaimer) compactRound(ctx context.Context, round *skipped.Round) error {
	var ends [][]byte
	for _, s := range round.Spans {
		ends = append(ends, s.First, s.Last)
	}
	if err := r.touch(ends); err != nil {
		return err
	}
	newest, err := r.newestFlushed()
	if err != nil {
		return err
	}
	for _, s := range round.Spans {
		// Other LSM compactions meanwhile count too, so a busy engine spends less on this.
		before := r.engine.Metrics().CompactedBytes
		if err := r.compactDeletions(ctx, newest, s.First, immediateSuccessor(nil, s.Last)); err != nil {
			return err
		}
		if !round.Spend(r.engine.Metrics().CompactedBytes - before) {
			break
		}
	}
	return nil
}
