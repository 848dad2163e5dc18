package remote

import (
	"bytes"
	"context"
	"errors"
	"math"

	"braid/mvcc"
)

// SeekingEngine is an Engine that can read a part of a revision without walking the rest.
type SeekingEngine interface {
	// EventsBetween reads the events in [from, to). It stops early after recordsMax index records, which include
	// those of other spans, and returns where.
	EventsBetween(ctx context.Context, from, to mvcc.EventID, span mvcc.Span, recordsMax int, fn func(*mvcc.Version) error) (mvcc.EventID, error)
}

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

func (s *Service) eventsBetween(ctx context.Context, from, to mvcc.EventID, span mvcc.Span, recordsMax int, fn func(*mvcc.Version) error) (mvcc.EventID, error) {
	if e, ok := s.cfg.Engine.(SeekingEngine); ok {
		return e.EventsBetween(ctx, from, to, span, recordsMax, fn)
	}
	return to, s.cfg.Engine.Events(ctx, from.Rev, lastRevision(to), span, func(v *mvcc.Version) error {
		if v.ID().Before(from) || !v.ID().Before(to) {
			return nil
		}
		return fn(v)
	})
}

// readPage copies about budget bytes of the events in [from, to), and returns where it stopped. Unless partial is
// set, that is the start of a revision.
func (s *Service) readPage(ctx context.Context, from, to mvcc.EventID, span mvcc.Span, budget int, partial bool) (events []mvcc.Version, end mvcc.EventID, err error) {
	recordsMax := math.MaxInt
	if partial {
		recordsMax = pageRecords
	}
	reached, err := s.eventsBetween(ctx, from, to, span, recordsMax, func(v *mvcc.Version) error {
		switch n := len(events); {
		case budget > 0 || n == 0:
		case events[n-1].Mod != v.Mod:
			end = startOf(v.Mod)
			return errPageFull
		case partial:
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
func (r *historyRead) readLocal(ctx context.Context, from, to mvcc.EventID, fn func(*mvcc.Version) error) error {
	s := r.service
	if !r.buffered {
		_, err := s.eventsBetween(ctx, from, to, r.span, math.MaxInt, fn)
		return err
	}
	for from.Before(to) {
		events, end, err := s.readPage(ctx, from, to, r.span, s.cfg.PageBytes, true)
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
