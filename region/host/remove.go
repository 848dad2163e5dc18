package host

import (
	"fmt"
	"slices"
	"sync/atomic"

	"go.uber.org/zap"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
)

// A replica is removed in three steps (X2), and a crash may follow any of them:
//
//	stop       its group stops, and its claim on the span passes to a discard
//	tombstone  the log durably records that its id is dead; from here on, Start resumes the removal
//	drop       the engine removes its data and its position atomically, and the claim ends

// discard is a claim on a span whose data is to be dropped.
type discard struct {
	span mvcc.Span
	// region and replica identify the removed replica; they are zero for data without one.
	region  pdpb.RegionID
	replica raftid.ReplicaID
	// previous is the running replica that is giving the span up, if any. Its readers must see that first (X4).
	previous *Replica

	logged  bool        // the tombstone is appended; owned by Discard
	durable atomic.Bool // and synced
}

// tombstoned reports whether a replica was removed from this store. Replica ids only grow and a store has one
// replica of a region at a time, so a tombstone also covers all lower ids.
func (h *Host) tombstoned(id pdpb.RegionID, replica raftid.ReplicaID) bool {
	return h.ending(id) || slices.ContainsFunc(h.cfg.Logs.Destroyed(id), func(dead raftid.ReplicaID) bool { return dead >= replica })
}

// obsolete returns a discard for stored state whose replica must not run, or nil.
func (h *Host) obsolete(d *pdpb.Descriptor) *discard {
	self, listed := d.PeerOn(h.cfg.Replica.Store)
	if !listed {
		// The replica applied its own removal. Its id was one of those allocated by then.
		self.Replica = d.NextReplicaID() - 1
	}
	x := &discard{span: d.Span, region: d.ID, replica: self.Replica, logged: h.tombstoned(d.ID, self.Replica)}
	if listed && !x.logged {
		return nil
	}
	x.logged = x.logged && !h.ending(d.ID)
	x.durable.Store(x.logged)
	return x
}

// stop ends a replica's group and requests.
func (h *Host) stop(r *Replica) error {
	if r.running {
		if err := h.cfg.Groups.Remove(r.id); err != nil {
			return fmt.Errorf("failed to stop the replica of region %d: %w", r.id, err)
		}
	}
	r.Remove()
	r.running = false
	return nil
}

// disconnect takes a stopped replica away from its observer and from the order stream.
func (h *Host) disconnect(r *Replica) {
	if f := r.observer.Removed; f != nil {
		f()
	}
	if s := h.cfg.Subscriber; s != nil && r.Initialized() {
		s.Unregister(r.id)
	}
}

// remove stops a replica and schedules its data to be discarded.
func (h *Host) remove(r *Replica) error {
	if err := h.stop(r); err != nil {
		return err
	}
	h.disconnect(r)
	h.mu.Lock()
	h.deleteLocked(r)
	h.discardLocked(&discard{span: r.span, region: r.id, replica: r.self})
	h.mu.Unlock()
	h.cfg.Logger.Info("stopped removed replica", regionField(r.id), zap.Uint64("replica", uint64(r.self)))
	return nil
}

func (h *Host) discardLocked(x *discard) {
	h.mu.discards = append(h.mu.discards, x)
	h.cfg.Wake(TaskDiscard)
}

// Discard writes the tombstones of stopped replicas and drops the data of at most one span, which can take long.
// It reports whether it dropped any data. It should be called again as long as Busy reports true.
func (h *Host) Discard() (dropped bool, err error) {
	if err := h.writeTombstones(); err != nil {
		return false, err
	}
	if err := h.forgetEnded(); err != nil {
		return false, fmt.Errorf("failed to delete the records of merged regions: %w", err)
	}
	for !dropped {
		x := h.nextDiscard()
		if x == nil {
			return false, nil
		}
		var positions []uint64
		if x.region != 0 {
			positions = []uint64{uint64(x.region), uint64(x.region) | progressBit, uint64(x.region) | adopterBits}
		}
		if dropped, err = h.cfg.Engine.Drop(x.span, positions...); err != nil {
			return false, fmt.Errorf("failed to discard %v: %w", x.span, err)
		}
		if dropped {
			h.cfg.Logger.Info("discarded data that this store no longer replicates", zap.Stringer("span", x.span))
		}
		h.mu.Lock()
		i := slices.Index(h.mu.discards, x)
		h.mu.discards = slices.Delete(h.mu.discards, i, i+1)
		h.mu.Unlock()
		h.cfg.Wake(TaskReconcile) // a new replica may be waiting for the span
	}
	h.cfg.Wake(TaskDiscard)
	return true, nil
}

func (h *Host) writeTombstones() error {
	h.mu.RLock()
	stopped := slices.DeleteFunc(slices.Concat(h.mu.ended, h.mu.discards), func(x *discard) bool { return x.region == 0 || x.logged })
	h.mu.RUnlock()
	if len(stopped) == 0 {
		return nil
	}
	// A tombstone deletes the log. A split in it could not be replayed, and its child would lose its state in a crash.
	// A merge has flushed already.
	if slices.ContainsFunc(stopped, func(x *discard) bool { return x.replica != allReplicas }) {
		if err := h.cfg.Engine.Flush(); err != nil {
			return fmt.Errorf("failed to flush before removing replicas: %w", err)
		}
	}
	for _, x := range stopped {
		x.logged = true
		h.cfg.Logs.Log(x.region).Append(&wal.Record{Destroy: x.replica, Done: func() {
			x.durable.Store(true)
			h.cfg.Wake(TaskDiscard)
		}})
	}
	return nil
}

// nextDiscard returns the oldest discard that has nothing left to wait for, or nil.
func (h *Host) nextDiscard() *discard {
	h.mu.RLock()
	defer h.mu.RUnlock()
	for _, x := range h.mu.discards {
		switch {
		case x.region != 0 && !x.durable.Load():
		case x.previous != nil && x.previous.Replica.Owns(x.span):
		case h.heldLocked(x.span):
		default:
			return x
		}
	}
	return nil
}

// Discarding reports whether the data of a removed replica waits for Discard.
func (h *Host) Discarding() bool {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return len(h.mu.discards) > 0
}
