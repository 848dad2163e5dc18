package host

import (
	"sync/atomic"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region"
	"braid/region/load"
)

// activeTicks is how long a replica receives ticks after it was woken: longer than any wait that it counts in
// ticks. An idle replica costs nothing.
const activeTicks = 100

// lingerTicks bounds how long a removed replica stays to respond to writes: the default request timeout.
const lingerTicks = 70

// Replica is a region.Replica with the state that its host keeps for it.
type Replica struct {
	*region.Replica
	host     *Host
	id       pdpb.RegionID
	self     raftid.ReplicaID
	observer Observer
	waker    func()

	span    mvcc.Span  // its claim (X3); guarded by Host.mu
	running bool       // its group is; guarded by Host.lifecycle
	gc      gcProgress // guarded by Host.gc

	meter load.Meter
	stats replicaStats // guarded by Reporter.mu

	initialized atomic.Bool
	ticks       atomic.Int32 // left until it leaves the active list
	inList      atomic.Bool
	lingered    atomic.Int32 // ticks since its removal was first postponed, from one
}

// ID returns the id of the region.
func (r *Replica) ID() pdpb.RegionID { return r.id }

// Initialized reports whether the replica has state. One that has none waits for a snapshot (D4).
func (r *Replica) Initialized() bool { return r.initialized.Load() }

// Owns reports whether the engine's data in span belongs to this replica. Callers that read the engine directly
// must call it after reading, or after pinning the engine's state (X4).
func (r *Replica) Owns(span mvcc.Span) bool {
	return r.Initialized() && r.Replica.Owns(span)
}

// Leading reports whether the replica leads its group.
func (r *Replica) Leading() bool {
	_, local := r.Leader()
	return local
}

// Wake schedules the replica's group.
func (r *Replica) Wake() {
	r.activate()
	r.waker()
}

// lingers postpones the removal of a former leader that has yet to apply its own proposals. Their clients would not
// learn the outcome otherwise.
func (r *Replica) lingers() bool {
	if r.Stats().Inflight == 0 || r.lingered.Load() > lingerTicks {
		return false
	}
	r.lingered.CompareAndSwap(0, 1)
	r.activate()
	return true
}

// activate schedules the replica for the next activeTicks ticks.
func (r *Replica) activate() {
	if r.ticks.Load() != activeTicks {
		r.ticks.Store(activeTicks)
	}
	if !r.inList.Load() && r.inList.CompareAndSwap(false, true) {
		r.host.active.Lock()
		r.host.active.list = append(r.host.active.list, r)
		r.host.active.Unlock()
	}
}

// Tick delivers one Raft tick to the replicas that were recently active.
func (h *Host) Tick() {
	h.active.Lock()
	list := h.active.list
	h.active.list = nil
	h.active.Unlock()
	kept := list[:0]
	for _, r := range list {
		if r.ticks.Add(-1) <= 0 {
			r.inList.Store(false)
			// A concurrent activate may have seen the replica in the list.
			if r.ticks.Load() <= 0 || !r.inList.CompareAndSwap(false, true) {
				continue
			}
		}
		kept = append(kept, r)
		if r.Tick(); r.lingered.Load() > 0 {
			r.lingered.Add(1)
			h.cfg.Wake(TaskReconcile)
		}
	}
	clear(list[len(kept):])
	h.active.Lock()
	h.active.list = append(kept, h.active.list...)
	h.active.Unlock()
}
