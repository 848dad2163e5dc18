package remote

import (
	"bytes"
	"context"
	"errors"
	"math"

	"braid/mvcc"
)

// pageRecords keeps a page well within readTimeout when other spans have millions of events.
const pageRecords = 128 << 10

var errPageFull = errors.New("watch: page is full")

// startOf returns the first position of a revision.
func startOf(rev mvcc.Revision) mvcc.EventID { return mvcc.EventID{Rev: rev} }

// lastRevision returns the revision of the position before end.
func lastRevision(end mvcc.EventID) mvcc.Revision {
	if end.Sub > 0 {
		return end.Rev
	}
	return end.Rev - 1
}

// readPage copies about budget bytes of the events in [from, to), and returns where it stopped. selected, if not nil,
// narrows the span.
func readPage(ctx context.Context, engine Engine, from, to mvcc.EventID, span mvcc.Span, selected func(key []byte) bool, budget int) (events []mvcc.Version, end mvcc.EventID, err error) {
	reached, err := engine.EventsBetween(ctx, from, to, span, selected, pageRecords, func(v *mvcc.Version) error {
		switch n := len(events); {
		case budget > 0 || n == 0:
		case events[n-1].Mod != v.Mod:
			end = startOf(v.Mod)
			return errPageFull
		default:
			end = v.ID()
			return errPageFull
		}
		c := *v
		c.Key, c.Value = bytes.Clone(v.Key), bytes.Clone(v.Value)
		events, budget = append(events, c), budget-wireSize(v)
		return nil
	})
	if errors.Is(err, errPageFull) {
		return events, end, nil
	}
	return events, reached, err
}

// readLocal reads the engine's events in [from, to).
func (r *historyRead) readLocal(ctx context.Context, from, to mvcc.EventID, selected func(key []byte) bool, fn func(*mvcc.Version) error) error {
	cfg := r.history.cfg
	if !r.buffered {
		_, err := cfg.Engine.EventsBetween(ctx, from, to, r.hull, selected, math.MaxInt, fn)
		return err
	}
	for from.Before(to) {
		events, end, err := readPage(ctx, cfg.Engine, from, to, r.hull, selected, cfg.PageBytes)
		for i := 0; i < len(events) && err == nil; i++ {
			err = fn(&events[i])
		}
		if err != nil {
			return err
		}
		from = end
	}
	return nil
}
