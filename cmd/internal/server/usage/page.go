package usage

import (
	"bytes"
	"context"
	"errors"
	"runtime"
	"time"

	"braid/cmd/internal/server/usage/usagepb"
	"braid/internal/background"
	"braid/mvcc"
	"braid/pd/pdpb"
)

const (
	// A version costs one unit and one for each 64 bytes of its key, so a response has at most about 1 MiB of names.
	pageUnits, yieldUnits = 16384, 256
	pageUnitBytes         = 64
	pageTime              = 20 * time.Millisecond
)

var errNotOwner = errors.New("it has no replica of the range")

// page reads the beginning of a span from a local replica. A store reads one page at a time, whoever asks.
func (s *Service) page(ctx context.Context, req *usagepb.PageRequest) (*usagepb.Page, error) {
	r, ok := s.cfg.Replica(pdpb.RegionID(req.Region))
	if !ok {
		return nil, errNotOwner
	}
	if err := r.AwaitCut(ctx, pdpb.Cut(req.Cut)); err != nil {
		return nil, err
	}
	p, job, err := s.readPage(r, req)
	if err != nil {
		return nil, err
	}
	err = job.Pause(ctx)
	p.HeldBack = string(job.HeldBack())
	return p, err
}

// readPage returns the job that has yet to pay for the page.
func (s *Service) readPage(r Replica, req *usagepb.PageRequest) (*usagepb.Page, *background.Job, error) {
	s.reading.Lock()
	defer s.reading.Unlock()
	job := s.cfg.Budget.Begin("usage")
	span, q, began := mvcc.Span{Start: req.Start, End: req.End}, req.Query, time.Now()
	if !r.Owns(span) {
		return nil, nil, errNotOwner
	}
	p, row, units, yieldAt := &usagepb.Page{Inner: &usagepb.Report{Rest: &usagepb.Row{}, Order: q.Order}}, &usagepb.Row{}, 0, yieldUnits
	err := s.cfg.Sizes(span, mvcc.Revision(req.From), q.LiveOnly, func(v *mvcc.Version, size int64, live bool) bool {
		if units >= yieldAt {
			yieldAt = units + yieldUnits
			if units >= pageUnits || time.Since(began) > pageTime || job.MustYield() {
				p.NextKey = bytes.Clone(v.Key)
				if !live {
					p.NextRevision = int64(v.Mod)
				}
				return false
			}
			runtime.Gosched() // requests would otherwise wait for Go's preemption
		}
		units += 1 + len(v.Key)/pageUnitBytes
		var single bool
		row.Prefix, single = childOf(q, v.Key)
		switch {
		case live:
			row.Keys, row.LiveBytes, row.HistoryBytes = 1, size, 0
			if p.Keys++; single {
				p.Inner.DirectBytes += size
			}
		case q.LiveOnly:
			return true
		default:
			row.Keys, row.LiveBytes, row.HistoryBytes = 0, 0, size
		}
		p.Edges = extend(p.Edges, p.Inner, q, row)
		return true
	})
	if !r.Owns(span) { // it may have been discarded during the read (X4)
		return nil, nil, errNotOwner
	}
	p.Bytes = int64(units) * pageUnitBytes
	p.Nanoseconds = int64(time.Since(began))
	return p, job, err
}
