package host

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"go.uber.org/zap"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
	"braid/region"
	"braid/region/regionpb"
)

// A store builds a recovered region as it completes a merge: the old group stops, and one flushed batch exchanges its
// position for the new region's and a marker. No key moves.

// Inspect returns what the store holds of the regions in a request. regions is the store's directory. The state of
// replicas without a leader is flushed first, because pd relies on it once it has replaced their regions (U4).
func (h *Host) Inspect(regions []pdpb.Descriptor, asked []pdpb.RegionRecovery) ([]pdpb.Survivor, error) {
	survivors, leaderless := h.survivors(regions, asked)
	durable, err := h.durableItems(survivors)
	if err != nil {
		return nil, err
	}
	unflushed := func(s pdpb.Survivor) bool {
		item, ok := durable[s.Holder]
		return s.Holder != 0 && (!ok || item < s.Item)
	}
	if slices.ContainsFunc(survivors, func(s pdpb.Survivor) bool { return leaderless[s.Holder] && unflushed(s) }) {
		return survivors, h.Flush()
	}
	for i := range survivors {
		survivors[i].Busy = survivors[i].Busy || unflushed(survivors[i])
	}
	return survivors, nil
}

func (h *Host) survivors(regions []pdpb.Descriptor, asked []pdpb.RegionRecovery) (list []pdpb.Survivor, leaderless map[pdpb.RegionID]bool) {
	byID := make(map[pdpb.RegionID]*pdpb.Descriptor, len(regions))
	for i := range regions {
		byID[regions[i].ID] = &regions[i]
	}
	leaderless = map[pdpb.RegionID]bool{}
	h.lifecycle.Lock()
	defer h.lifecycle.Unlock()
	for _, x := range asked {
		var s pdpb.Survivor
		if d := byID[x.Region]; d == nil || d.Epoch != x.Epoch || !h.lifecycle.swept {
			s.Busy = true
		} else if _, listed := d.PeerOn(h.cfg.Replica.Store); !listed {
			continue
		} else if r := h.holderOf(d.Span.Start); r == nil {
			s.Busy = d.Recovered.Source == pdpb.SourceNone // it is about to be created
		} else if own := byID[r.id]; !r.running || own == nil || own.Removed(r.self) {
			s.Busy = true
		} else {
			s = r.Survivor()
			leader, _ := r.Leader()
			leaderless[r.id] = leader == 0
		}
		r := h.Served(x.Region)
		s.Region, s.Leading = x.Region, r != nil && r.Leading()
		list = append(list, s)
	}
	return list, leaderless
}

// holderOf returns the initialized replica that claims a key, or nil.
func (h *Host) holderOf(key []byte) *Replica {
	h.mu.RLock()
	defer h.mu.RUnlock()
	i := h.searchLocked(key)
	for _, r := range h.mu.sorted[max(i-1, 0):min(i+1, len(h.mu.sorted))] {
		if r.span.Contains(key) && r.Initialized() {
			return r
		}
	}
	return nil
}

// durableItems returns the last flushed item of each holder that has a flushed position.
func (h *Host) durableItems(survivors []pdpb.Survivor) (map[pdpb.RegionID]uint64, error) {
	var ids []uint64
	for _, s := range survivors {
		if s.Holder != 0 {
			ids = append(ids, uint64(s.Holder))
		}
	}
	slices.Sort(ids)
	positions, err := h.cfg.Engine.DurablePositionsOf(slices.Compact(ids))
	if err != nil {
		return nil, err
	}
	items := map[pdpb.RegionID]uint64{}
	for id, data := range positions {
		pos, err := regionpb.DecodePosition(data)
		if err != nil {
			return nil, fmt.Errorf("durable position of region %d: %w", id, err)
		}
		items[pdpb.RegionID(id)] = pos.Item
	}
	return items, nil
}

// unbuilt reports whether a descriptor is that of a recovered region that this store has yet to build.
func (h *Host) unbuilt(d *pdpb.Descriptor) bool {
	if d.Recovered.Source == 0 {
		return false
	}
	p, ok := d.PeerOn(h.cfg.Replica.Store)
	if !ok || h.Get(d.ID) != nil || h.tombstoned(d.ID, p.Replica) {
		return false
	}
	log := h.cfg.Logs.Log(d.ID)
	return log.LastIndex() == 0 && log.Hard() == wal.HardState{}
}

// succession is a stopped replica, if any, and the recovered regions that take its keys over.
type succession struct {
	old   *Replica
	heirs []region.Position // in key order
}

// completeRecoveries builds the recovered regions that the directory places on this store.
func (h *Host) completeRecoveries(regions []pdpb.Descriptor) error {
	var list []succession
	for i := range regions {
		d := &regions[i]
		if !h.unbuilt(d) {
			continue
		}
		if d.Recovered.Source == pdpb.SourceNone {
			if h.lifecycle.swept && !h.claimed(d.Span) { // only then is the span certainly empty
				list = append(list, succession{heirs: []region.Position{region.Recover(*d, new(region.InitialPosition(*d, bootstrapRevision)))}})
			}
			continue
		}
		old := h.holderOf(d.Span.Start)
		if last := len(list) - 1; old == nil || last < 0 || list[last].old != old {
			if old == nil || !old.running || !ended(regions, old) {
				continue
			}
			if err := h.stop(old); err != nil {
				return err
			}
			list = append(list, succession{old: old})
		}
		// From the engine: it may have applied a split or installed a snapshot just before it stopped.
		data, _, err := h.cfg.Engine.Position(uint64(old.id))
		if err != nil {
			return err
		}
		from, err := regionpb.DecodePosition(data)
		if err != nil {
			return fmt.Errorf("position of region %d: %w", old.id, err)
		}
		if x := &list[len(list)-1]; from.Descriptor.Span.Covers(d.Span) {
			x.heirs = append(x.heirs, region.Recover(*d, &from))
		}
	}
	if len(list) == 0 {
		return nil
	}
	if err := h.writeSuccessions(list); err != nil {
		return fmt.Errorf("failed to build recovered regions: %w", err)
	}
	for _, x := range list {
		if err := h.succeed(x); err != nil {
			return err
		}
	}
	h.cfg.Wake(TaskStartChildren)
	return nil
}

// ended reports whether a directory proves that a replica's region has ended (X1).
func ended(regions []pdpb.Descriptor, r *Replica) bool {
	d := r.Descriptor()
	owner := ownerOf(regions, d.Span.Start)
	return owner != nil && owner.Supersedes(&d)
}

// writeSuccessions flushes before a new replica can vote, and before an old log is deleted.
func (h *Host) writeSuccessions(list []succession) error {
	batch := h.cfg.Engine.NewBatch()
	defer batch.Close()
	for _, x := range list {
		var collected mvcc.Revision
		if r := x.old; r != nil {
			var err error
			collected, err = r.Collected()
			if err = errors.Join(err, r.suspendGC(), deletePositions(batch, uint64(r.id)), batch.SetPosition(uint64(r.id)|endedBits, []byte{1})); err != nil {
				return err
			}
		}
		for i := range x.heirs {
			id := uint64(x.heirs[i].Descriptor.ID)
			if err := errors.Join(
				batch.SetPosition(id, x.heirs[i].Append(nil)),
				batch.SetPosition(id|progressBit, binary.BigEndian.AppendUint64(nil, uint64(collected))),
			); err != nil {
				return err
			}
		}
	}
	if err := batch.Commit(); err != nil {
		return err
	}
	return h.cfg.Engine.Flush()
}

// succeed exchanges the replicas of a succession that is written. Keys of the old one without an heir are discarded.
func (h *Host) succeed(x succession) error {
	heirs := make([]*Replica, len(x.heirs))
	for i, pos := range x.heirs {
		var err error
		if heirs[i], err = h.newReplica(pos, true, nil); err != nil {
			return err
		}
		d := &pos.Descriptor
		h.cfg.Logger.Warn("recovered a region that had lost its quorum", regionField(d.ID), zap.Stringer("range", d.Span), zap.Stringer("source", d.Recovered.Source))
	}
	if x.old != nil {
		h.disconnect(x.old)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if x.old != nil {
		h.deleteLocked(x.old)
		h.endLocked(x.old.id)
		spans := make([]mvcc.Span, len(heirs))
		for i, r := range heirs {
			spans[i] = r.span
		}
		h.discardGapsLocked(x.old.span, spans)
	}
	for _, r := range heirs {
		h.insertLocked(r)
		h.mu.children = append(h.mu.children, child{Replica: r, recovered: true})
	}
	return nil
}

// warnUnbuildable reports, once, a recovered region whose source is gone. It stays without state until an operator
// accepts that loss too.
func (h *Host) warnUnbuildable(d *pdpb.Descriptor) {
	if d.Recovered.Source != pdpb.SourceNone && !slices.Contains(h.lifecycle.unbuildable, d.ID) {
		h.lifecycle.unbuildable = append(h.lifecycle.unbuildable, d.ID)
		h.cfg.Logger.Error("failed to build a recovered region, because its surviving replica is gone; run braid recover --lost= to see what is lost", regionField(d.ID))
	}
}

// awaited reports whether a recovered region is still to be built from an ended replica. That replica appeared after
// completeRecoveries had looked for it, by a split or a snapshot.
func (h *Host) awaited(r *Replica, regions []pdpb.Descriptor) bool {
	span := r.Descriptor().Span
	for i := ownerIndex(regions, span.Start); i < len(regions) && span.Covers(regions[i].Span) && r.Initialized(); i++ {
		if d := &regions[i]; d.Recovered.Source != pdpb.SourceNone && h.unbuilt(d) {
			h.cfg.Wake(TaskReconcile)
			return true
		}
	}
	return false
}
