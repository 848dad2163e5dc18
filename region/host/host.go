// Package host manages the region replicas of one store: it creates, finds and removes them, and collects their
// superseded versions.
//
// A Host starts no goroutine and reads no clock. Its owner calls the step functions (Reconcile, StartChildren,
// Discard, Collect, Flush, Tick): a node from a goroutine each, the simulator from its only one. Different step
// functions may run concurrently. Lookups are safe from any goroutine.
package host

import (
	"bytes"
	"slices"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region"
)

// Host holds the replicas of one store.
type Host struct {
	cfg Config // set by Start

	// lifecycle serializes the steps that start and stop groups. It is taken before mu.
	lifecycle struct {
		sync.Mutex
		swept     bool // data that belongs to no replica has been looked for
		elections elections
		orphans   map[pdpb.RegionID]bool
		currency  currency
		// unbuildable are the recovered regions that were logged as such.
		unbuildable []pdpb.RegionID
	}
	mu struct {
		sync.RWMutex
		byID     map[pdpb.RegionID]*Replica
		sorted   []*Replica          // by start key
		children []child             // created by splits, merges and recoveries, not running yet
		discards []*discard          // oldest first
		ended    []*discard          // ended regions whose logs are to be deleted; without spans
		holds    map[*mvcc.Span]bool // see Replica.hold
		removed  region.Stats        // counters of former replicas
	}
	active struct {
		sync.Mutex
		list []*Replica
	}
	applied applied
	gc      collector
	tap     atomic.Pointer[KeyTap]
}

// New returns a host without replicas. Until Start, only lookups, Flushed and Stop may be called.
func New() *Host {
	h := &Host{}
	h.mu.byID = map[pdpb.RegionID]*Replica{}
	h.mu.holds = map[*mvcc.Span]bool{}
	h.applied.unflushed = map[uint64]uint64{}
	return h
}

// Get returns the local replica of a region, or nil.
func (h *Host) Get(id pdpb.RegionID) *Replica {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.mu.byID[id]
}

// Served returns the local replica of a region if it is initialized, or nil.
func (h *Host) Served(id pdpb.RegionID) *Replica {
	if r := h.Get(id); r != nil && r.Initialized() {
		return r
	}
	return nil
}

// All returns the replicas in key order. The caller owns the slice.
func (h *Host) All() []*Replica {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return slices.Clone(h.mu.sorted)
}

// Busy reports whether a step function has replica lifecycle work left.
func (h *Host) Busy() bool {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return len(h.mu.children) > 0 || len(h.mu.discards) > 0 || len(h.mu.ended) > 0
}

// Flush flushes the engine for replicas that wait for their state to be durable (G2).
func (h *Host) Flush() error {
	if err := h.cfg.Engine.Flush(); err != nil {
		return err
	}
	h.Flushed()
	return nil
}

// Stop fails all waiting requests. The groups must have stopped.
func (h *Host) Stop() {
	for _, r := range h.All() {
		r.Stop()
	}
}

// searchLocked returns the index of the first replica that starts at or after key.
func (h *Host) searchLocked(key []byte) int {
	i, _ := slices.BinarySearchFunc(h.mu.sorted, key, func(r *Replica, key []byte) int { return bytes.Compare(r.span.Start, key) })
	return i
}

func (h *Host) insertLocked(r *Replica) {
	h.applied.note(new(r.Applied()))
	h.gc.rescan.Store(true)
	h.mu.byID[r.id] = r
	h.mu.sorted = slices.Insert(h.mu.sorted, h.searchLocked(r.span.Start), r)
}

func (h *Host) deleteLocked(r *Replica) {
	delete(h.mu.byID, r.id)
	addCounters(&h.mu.removed, r.Stats())
	i := slices.Index(h.mu.sorted, r)
	h.mu.sorted = slices.Delete(h.mu.sorted, i, i+1)
}

func regionField(id pdpb.RegionID) zap.Field { return zap.Uint64("region", uint64(id)) }
