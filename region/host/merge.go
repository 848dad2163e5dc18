package host

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sort"

	"go.uber.org/zap"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region"
	"braid/region/regionpb"
)

// A store completes a merge in three steps (M6), and a crash may follow any of them:
//
//	replace    both groups stop; one flushed batch exchanges their positions for the new region's and two markers
//	tombstone  the old logs are deleted; Start resumes here if it finds a marker
//	forget     the markers are deleted

// endedBits marks the position record of a region that has ended, and whose log may still exist.
const endedBits = progressBit | 1<<61

// allReplicas is the id of a tombstone that covers every replica of a region.
const allReplicas raftid.ReplicaID = math.MaxInt32

// ownerOf returns the region that contains key, or nil. regions are in key order.
func ownerOf(regions []pdpb.Descriptor, key []byte) *pdpb.Descriptor {
	if i := ownerIndex(regions, key); i >= 0 {
		return &regions[i]
	}
	return nil
}

func ownerIndex(regions []pdpb.Descriptor, key []byte) int {
	return sort.Search(len(regions), func(i int) bool { return bytes.Compare(regions[i].Span.Start, key) > 0 }) - 1
}

// completeMerges replaces the replicas whose regions the directory shows merged. Any later descriptor of the new
// region proves the commit. A replica without that proof had been removed, from its own region or the new one (X1).
func (h *Host) completeMerges(regions []pdpb.Descriptor) error {
	all := h.All()
	for i, r := range all {
		pos := r.Applied()
		owner := ownerOf(regions, pos.Descriptor.Span.Start)
		if !r.running || owner == nil || !owner.Supersedes(&pos.Descriptor) || h.awaited(r, regions) {
			continue
		}
		var err error
		if attempt := pdpb.AttemptID(owner.ID); region.Frozen(&pos) == attempt &&
			i+1 < len(all) && region.Frozen(new(all[i+1].Applied())) == attempt {
			err = h.merge(r, all[i+1])
		} else {
			err = h.remove(r)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// merge replaces two frozen replicas by one of the region that they have become.
func (h *Host) merge(left, right *Replica) error {
	old, campaign := []*Replica{left, right}, left.Leading()
	for _, r := range old {
		if err := h.stop(r); err != nil {
			return err
		}
	}
	pos, err := h.writeMerge(left, right)
	if err != nil {
		return fmt.Errorf("failed to merge regions %d and %d: %w", left.id, right.id, err)
	}
	for _, r := range old {
		if f := r.observer.Events; f != nil {
			f(nil, pos.Revision) // nothing happened since its freeze, so watchers need not read history
		}
	}
	merged, err := h.newReplica(pos, true, nil)
	if err != nil {
		return err
	}
	region.InheritMerge(merged.Replica, left.Replica, right.Replica)
	for _, r := range old {
		h.disconnect(r)
	}
	h.mu.Lock()
	for _, r := range old {
		h.deleteLocked(r)
		h.endLocked(r.id)
	}
	h.insertLocked(merged)
	h.mu.children = append(h.mu.children, child{Replica: merged, campaign: campaign})
	h.mu.Unlock()
	h.cfg.Wake(TaskStartChildren)
	h.cfg.Logger.Info("merged regions", zap.Uint64("left", uint64(left.id)), zap.Uint64("right", uint64(right.id)), regionField(merged.id))
	return nil
}

// writeMerge replaces the state of two stopped replicas. It flushes before the new one can vote: otherwise a crash
// would revive them, and they could confirm an old leader, which renews leases that the new leader expires (M6).
func (h *Host) writeMerge(left, right *Replica) (pos region.Position, err error) {
	batch := h.cfg.Engine.NewBatch()
	defer batch.Close()
	var frozen [2]region.Position
	collected := mvcc.Latest
	for i, r := range []*Replica{left, right} {
		// From the engine: a snapshot may have raised the floor just before the group stopped.
		data, _, err := h.cfg.Engine.Position(uint64(r.id))
		if err != nil {
			return pos, err
		}
		if frozen[i], err = regionpb.DecodePosition(data); err != nil {
			return pos, err
		}
		rev, err := r.Collected()
		if err = errors.Join(err, r.suspendGC(), deletePositions(batch, uint64(r.id)), batch.SetPosition(uint64(r.id)|endedBits, []byte{1})); err != nil {
			return pos, err
		}
		collected = min(collected, rev)
	}
	if pos, err = region.Merge(h.cfg.Engine, batch, &frozen[0], &frozen[1]); err != nil {
		return pos, err
	}
	if err := batch.SetPosition(uint64(pos.Descriptor.ID)|progressBit, binary.BigEndian.AppendUint64(nil, uint64(collected))); err != nil {
		return pos, err
	}
	if err := batch.Commit(); err != nil {
		return pos, err
	}
	return pos, h.cfg.Engine.Flush()
}

func deletePositions(batch mvcc.Batch, groups ...uint64) error {
	for _, g := range groups {
		if err := batch.DeletePosition(g); err != nil {
			return err
		}
	}
	return nil
}

// endLocked schedules the deletion of an ended region's log. It has no data to drop.
func (h *Host) endLocked(id pdpb.RegionID) {
	h.mu.ended = append(h.mu.ended, &discard{region: id, replica: allReplicas})
	h.cfg.Wake(TaskDiscard)
}

// HasOrphans reports whether a log that Start found without state is still unaccounted for.
func (h *Host) HasOrphans() bool {
	h.lifecycle.Lock()
	defer h.lifecycle.Unlock()
	return len(h.lifecycle.orphans) > 0
}

// DiscardEndedOrphans schedules the deletion of the orphans whose regions have merged. A log has no span or epoch to
// compare, so regions must be from a directory that includes everything ordered before Start (X1).
func (h *Host) DiscardEndedOrphans(regions []pdpb.Descriptor) {
	h.lifecycle.Lock()
	defer h.lifecycle.Unlock()
	absent := maps.Clone(h.lifecycle.orphans)
	for i := range regions {
		delete(absent, regions[i].ID)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(absent)) {
		delete(h.lifecycle.orphans, id)
		if h.mu.byID[id] == nil {
			h.endLocked(id)
		}
	}
}

// ending reports whether a region has ended and may not have its tombstone yet.
func (h *Host) ending(id pdpb.RegionID) bool {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return slices.ContainsFunc(h.mu.ended, func(x *discard) bool { return x.region == id })
}

// forgetEnded deletes the records of ended regions whose tombstones are durable.
func (h *Host) forgetEnded() error {
	var records []uint64
	h.mu.Lock()
	h.mu.ended = slices.DeleteFunc(h.mu.ended, func(x *discard) bool {
		durable := x.durable.Load()
		if id := uint64(x.region); durable {
			records = append(records, id|endedBits, id|progressBit, id|adopterBits)
		}
		return durable
	})
	h.mu.Unlock()
	if len(records) == 0 {
		return nil
	}
	batch := h.cfg.Engine.NewBatch()
	defer batch.Close()
	if err := deletePositions(batch, records...); err != nil {
		return err
	}
	return batch.Commit()
}
