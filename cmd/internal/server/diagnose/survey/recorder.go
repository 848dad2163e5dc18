package survey

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"sort"
	"sync"
	"time"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/store"
	"braid/internal/backoff"
	"braid/mvcc"
	"braid/region/host"
)

const (
	// Period is the resolution of the load history.
	Period = 5 * time.Second
	// RangesMax bounds the key ranges of a history request.
	RangesMax = 200

	periodsMax    = 360
	recentPeriods = 6
	// A period keeps its exactCells busiest regions apart, and the others in as many groups of neighbors.
	exactCells = 128
)

// Counters are the figures of a node that are compared over time.
type Counters struct {
	Syncs                        uint64
	SyncTime, CPU                time.Duration
	LeasesGranted, LeasesExpired uint64
	MemoryRefusals               uint64
	CompactRevision              int64
	WriteStalled                 bool
}

type reading struct {
	at time.Time
	Counters
}

func (r reading) since(old reading) *doctorpb.Activity {
	return &doctorpb.Activity{
		Seconds: r.at.Sub(old.at).Seconds(), Syncs: r.Syncs - old.Syncs, SyncSeconds: (r.SyncTime - old.SyncTime).Seconds(),
		LeasesGranted: r.LeasesGranted - old.LeasesGranted, LeasesExpired: r.LeasesExpired - old.LeasesExpired,
		MemoryRefusals: r.MemoryRefusals - old.MemoryRefusals, CpuSeconds: (r.CPU - old.CPU).Seconds(),
	}
}

// cell is the load of a key range in one period. It names keys, not a region, so that it outlives splits and merges.
type cell struct {
	span     mvcc.Span
	requests uint64
}

// period is immutable. Its zero value is one that the node missed.
type period struct {
	cells    []cell
	requests *doctorpb.Requests
}

// recorder keeps the node's recent past in memory.
type recorder struct {
	mu        sync.Mutex
	readings  []reading // oldest first
	compacted reading   // the first with the latest compaction revision
	periods   []period  // oldest first
}

// record ends periods at multiples of Period on the wall clock, so that those of all nodes coincide.
func (s *Service) record(ctx context.Context) {
	last, next := map[*host.Replica]uint64{}, map[*host.Replica]uint64{}
	for {
		if backoff.Sleep(ctx, time.Until(time.Now().Add(Period/10).Truncate(Period).Add(Period))) != nil {
			return
		}
		var cells []cell
		for _, r := range s.cfg.Host.All() {
			total := store.Requests(r)
			if total == 0 {
				continue
			}
			if next[r] = total; total <= last[r] {
				continue
			}
			// Without a leader, the traffic is retries that fail, and would make a dead region the hottest.
			if g, _ := s.cfg.Raft.Status(r.ID()); g.Leader != 0 {
				cells = append(cells, cell{r.Descriptor().Span, total - last[r]})
			}
		}
		last, next = next, last
		clear(next)
		s.recorder.add(time.Now(), s.counters(), cells, s.cfg.Requests.Take())
	}
}

func (r *recorder) add(now time.Time, counters Counters, cells []cell, requests *doctorpb.Requests) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.readings) == 0 || counters.CompactRevision != r.compacted.CompactRevision {
		r.compacted = reading{now, counters}
	}
	if n := len(r.readings); n > 0 {
		// A process that was suspended has missed periods.
		elapsed := int(now.Sub(r.readings[n-1].at).Round(Period) / Period)
		r.periods = append(append(r.periods, make([]period, min(max(elapsed-1, 0), periodsMax))...), period{coarsen(cells), requests})
	}
	r.readings = keepLast(append(r.readings, reading{now, counters}), recentPeriods+1)
	r.periods = keepLast(r.periods, periodsMax)
}

func keepLast[T any](list []T, n int) []T { return slices.Delete(list, 0, max(len(list)-n, 0)) }

func (r *recorder) recent() (oldest, compacted reading) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.readings[0], r.compacted
}

func coarsen(cells []cell) []cell {
	if len(cells) <= 2*exactCells {
		return cells
	}
	slices.SortFunc(cells, func(a, b cell) int { return cmp.Compare(b.requests, a.requests) })
	kept, rest := append(make([]cell, 0, 2*exactCells), cells[:exactCells]...), cells[exactCells:]
	slices.SortFunc(rest, func(a, b cell) int { return bytes.Compare(a.span.Start, b.span.Start) })
	for neighbors := range slices.Chunk(rest, (len(rest)+exactCells-1)/exactCells) {
		sum := neighbors[0]
		for _, c := range neighbors[1:] {
			sum.span.End, sum.requests = c.span.End, sum.requests+c.requests
		}
		kept = append(kept, sum)
	}
	return kept
}

// history spreads each cell evenly over the requested ranges that it overlaps.
func (r *recorder) history(req *doctorpb.HistoryRequest) (*doctorpb.History, error) {
	starts := req.StartKeys
	if len(starts) > RangesMax {
		return nil, fmt.Errorf("%d key ranges requested; the limit is %d", len(starts), RangesMax)
	}
	r.mu.Lock()
	periods := slices.Clone(r.periods)
	r.mu.Unlock()
	h := &doctorpb.History{Requests: &doctorpb.RequestHistory{}}
	for _, past := range slices.Backward(periods) {
		h.Requests.Periods = append(h.Requests.Periods, cmp.Or(past.requests, &doctorpb.Requests{}))
		p := &doctorpb.History_Period{}
		for _, c := range past.cells {
			if len(req.EndKey) > 0 && bytes.Compare(c.span.Start, req.EndKey) >= 0 {
				continue
			}
			from := max(sort.Search(len(starts), func(i int) bool { return bytes.Compare(starts[i], c.span.Start) > 0 })-1, 0)
			to := sort.Search(len(starts), func(i int) bool { return len(c.span.End) > 0 && bytes.Compare(starts[i], c.span.End) >= 0 })
			for i := from; i < to; i++ {
				if p.Load == nil {
					p.Load = make([]float32, len(starts))
				}
				p.Load[i] += float32(float64(c.requests) / Period.Seconds() / float64(to-from))
			}
		}
		h.Periods = append(h.Periods, p)
	}
	return h, nil
}
