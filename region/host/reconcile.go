package host

import (
	"fmt"
	"slices"

	"go.uber.org/zap"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
	"braid/region"
)

const (
	bootstrapEpoch                  = 1
	bootstrapRevision mvcc.Revision = 1
)

// restoreUsedKey is a position record. It says that the restored data can no longer be assumed complete.
const restoreUsedKey = progressBit

// LostStateError reports that the engine lacks the state of a region that has no other replica.
type LostStateError struct{ Region pdpb.RegionID }

func (e *LostStateError) Error() string {
	return fmt.Sprintf("the state of region %d is missing, and it has no other replica", e.Region)
}

// Reconcile completes recoveries and merges (U4, M6), removes the replicas that a directory proves removed (X1), and creates those
// that it places on this store (G4).
// regions are all regions of the directory, which may be older than the replicas or than that of an
// earlier call. The first call waits for MayReconcile.
func (h *Host) Reconcile(regions []pdpb.Descriptor) error {
	if len(regions) == 0 {
		return nil
	}
	h.lifecycle.Lock()
	defer h.lifecycle.Unlock()
	if err := h.completeRecoveries(regions); err != nil {
		return err
	}
	if err := h.completeMerges(regions); err != nil {
		return err
	}
	for _, r := range h.removedBy(regions) {
		if !r.running || r.lingers() {
			continue // StartChildren or Tick asks for another call
		}
		r.lingered.Store(0)
		if err := h.remove(r); err != nil {
			return err
		}
	}
	var missing []pdpb.Descriptor
	for i := range regions {
		d := &regions[i]
		// A claimant may be a parent that has yet to apply the split, or an earlier replica of this region.
		if p, ok := d.PeerOn(h.cfg.Replica.Store); ok && h.Get(d.ID) == nil && !h.claimed(d.Span) && !h.tombstoned(d.ID, p.Replica) {
			missing = append(missing, *d)
		}
	}
	if err := h.create(missing); err != nil {
		return err
	}
	if h.lifecycle.swept {
		return h.discardOrphans(regions) // the sweep asks for another call
	}
	if err := h.markRestoreUsed(regions); err != nil {
		return err
	}
	h.lifecycle.swept = true
	h.sweep()
	return nil
}

// removedBy returns the replicas whose ids the directory has allocated and no longer lists. A region that it lacks
// proves nothing: the directory may predate the split.
func (h *Host) removedBy(regions []pdpb.Descriptor) (removed []*Replica) {
	for i := range regions {
		if r := h.Get(regions[i].ID); r != nil && regions[i].Removed(r.self) {
			removed = append(removed, r)
		}
	}
	return removed
}

// unchanged reports whether a region is as the cluster's bootstrap created it.
func unchanged(d *pdpb.Descriptor) bool { return d.Origin.Region == 0 && d.Epoch <= bootstrapEpoch }

// create starts new replicas. All but the first replicas of unchanged regions wait for a snapshot (G4), and so does
// one that has a log and therefore lost its state (D4).
func (h *Host) create(regions []pdpb.Descriptor) error {
	if len(regions) == 0 {
		return nil
	}
	_, restoreUsed, err := h.cfg.Engine.Position(restoreUsedKey)
	if err != nil {
		return err
	}
	var first []region.Position
	for _, d := range regions {
		pos, log := region.InitialPosition(d, bootstrapRevision), h.cfg.Logs.Log(d.ID)
		switch {
		case unchanged(&d) && !restoreUsed && log.LastIndex() == 0 && log.Hard() == (wal.HardState{}):
			if r := h.cfg.Restored; r != nil {
				pos.Revision, pos.Floor = r.Revision, r.Floor
			}
			first = append(first, pos)
		case h.unbuilt(&d):
			h.warnUnbuildable(&d)
		case len(d.Peers) == 1:
			return &LostStateError{d.ID}
		default:
			h.cfg.Logger.Info("uninitialized replica is waiting for a snapshot", regionField(d.ID))
			if err := h.adoptOrphan(&d); err != nil {
				return err
			}
			if err := h.start(pos, false); err != nil {
				return err
			}
		}
	}
	if len(first) == 0 {
		return nil
	}
	return h.bootstrap(first)
}

// bootstrap starts the first replicas of regions. Their positions are flushed before they vote: a replica that
// forgot where its log starts could vote twice (A7).
func (h *Host) bootstrap(positions []region.Position) error {
	batch := h.cfg.Engine.NewBatch()
	defer batch.Close()
	for i := range positions {
		if err := batch.SetPosition(uint64(positions[i].Descriptor.ID), positions[i].Append(nil)); err != nil {
			return err
		}
	}
	if err := batch.Commit(); err != nil {
		return fmt.Errorf("failed to create replicas: %w", err)
	}
	if err := h.cfg.Engine.Flush(); err != nil {
		return fmt.Errorf("failed to create replicas: %w", err)
	}
	for _, pos := range positions {
		if err := h.start(pos, true); err != nil {
			return err
		}
		// A new cluster should not wait for election timeouts.
		if h.cfg.Preferred != nil && h.cfg.Preferred(pos.Descriptor) {
			if err := h.cfg.Groups.Campaign(pos.Descriptor.ID); err != nil {
				return err
			}
		}
	}
	h.cfg.Logger.Info("created replicas", zap.Int("regions", len(positions)))
	return nil
}

// markRestoreUsed precedes the sweep in a restored store. If regions have changed, the sweep may drop data that an
// older directory still places here, and after a restart that directory must not bootstrap a replica from the rest.
// The engine flushes the record before it drops anything.
func (h *Host) markRestoreUsed(regions []pdpb.Descriptor) error {
	if h.cfg.Restored == nil || !slices.ContainsFunc(regions, func(d pdpb.Descriptor) bool { return !unchanged(&d) }) {
		return nil
	}
	return h.setPosition(restoreUsedKey, []byte{1})
}

// setPosition writes one position record, and does not flush it.
func (h *Host) setPosition(group uint64, data []byte) error {
	batch := h.cfg.Engine.NewBatch()
	defer batch.Close()
	if err := batch.SetPosition(group, data); err != nil {
		return err
	}
	return batch.Commit()
}
