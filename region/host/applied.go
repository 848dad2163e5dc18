package host

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"go.uber.org/zap"

	"braid/pd/pdpb"
	"braid/region"
	"braid/region/regionpb"
)

// applied follows the replicas' progress, so that flushes and progress requests cost nothing for idle replicas.
type applied struct {
	reporting sync.Mutex // serializes Flushed: one call would miss the replicas that another has taken

	sync.Mutex
	cut       pdpb.Cut
	unflushed map[uint64]uint64 // applied index by region, until it is durable
}

func (a *applied) note(p *region.Position) {
	a.Lock()
	defer a.Unlock()
	a.cut, a.unflushed[uint64(p.Descriptor.ID)] = max(a.cut, p.Cut), p.Index
}

// onApplied is called by the group's owner after each batch.
func (r *Replica) onApplied(p *region.Position) {
	r.host.applied.note(p)
	if f := r.observer.Position; f != nil {
		f(p)
	}
}

// NewestCut returns the highest cut that a replica of this store has applied.
func (h *Host) NewestCut() pdpb.Cut {
	h.applied.Lock()
	defer h.applied.Unlock()
	return h.applied.cut
}

// Flushed tells the replicas what the engine holds durably, so that their logs can be truncated (D6).
func (h *Host) Flushed() {
	a := &h.applied
	a.reporting.Lock()
	defer a.reporting.Unlock()
	a.Lock()
	waiting := a.unflushed
	a.unflushed = map[uint64]uint64{}
	a.Unlock()
	if len(waiting) == 0 {
		return
	}
	h.reportDurable(waiting)
	a.Lock()
	defer a.Unlock()
	maps.Copy(waiting, a.unflushed)
	a.unflushed = waiting
}

// reportDurable deletes the replicas that need no further flush from waiting.
func (h *Host) reportDurable(waiting map[uint64]uint64) {
	ids := slices.Sorted(maps.Keys(waiting))
	// Before the positions: a replica created later must not be told that of its predecessor.
	replicas := make([]*Replica, len(ids))
	for i, id := range ids {
		replicas[i] = h.Get(pdpb.RegionID(id))
	}
	positions, err := h.cfg.Engine.DurablePositionsOf(ids)
	if err != nil {
		h.cfg.Logger.Warn("failed to read durable positions", zap.Error(err))
		return
	}
	for i, id := range ids {
		if replicas[i] == nil {
			delete(waiting, id)
		} else if data, ok := positions[id]; ok {
			pos, err := regionpb.DecodePosition(data)
			if err == nil {
				err = replicas[i].DurableAt(data)
			}
			if err != nil {
				h.cfg.Replica.Fatal(fmt.Errorf("durable position of region %d: %w", id, err))
				return
			}
			if pos.Index >= waiting[id] {
				delete(waiting, id)
			}
		}
	}
}

// Totals returns the replicas and the sums of their counters. The sums include removed replicas, so they never fall.
func (h *Host) Totals() ([]*Replica, region.Stats) {
	h.mu.RLock()
	replicas, total := slices.Clone(h.mu.sorted), h.mu.removed
	h.mu.RUnlock()
	for _, r := range replicas {
		addCounters(&total, r.Stats())
	}
	return replicas, total
}

func addCounters(sum *region.Stats, s region.Stats) {
	sum.Evaluated += s.Evaluated
	sum.Deferred += s.Deferred
	sum.Proposed += s.Proposed
	sum.Seals += s.Seals
	sum.Applied += s.Applied
	sum.Writes += s.Writes
	sum.Crossed += s.Crossed
	sum.Swept += s.Swept
}
