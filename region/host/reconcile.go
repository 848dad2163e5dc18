package host

import (
	"fmt"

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

// LostStateError reports that the engine lacks the state of a region that has no other replica.
type LostStateError struct{ Region pdpb.RegionID }

func (e *LostStateError) Error() string {
	return fmt.Sprintf("the state of region %d is missing, and it has no other replica", e.Region)
}

// Reconcile creates the replicas that a directory places on this store. regions are in key order.
func (h *Host) Reconcile(regions []pdpb.Descriptor) error {
	h.lifecycle.Lock()
	defer h.lifecycle.Unlock()
	if err := h.discardRestored(regions); err != nil {
		return err
	}
	var missing []pdpb.Descriptor
	for i := range regions {
		d := &regions[i]
		if h.localPeer(d) == 0 || h.Get(d.ID) != nil {
			continue
		}
		if d.Origin.Region == 0 {
			missing = append(missing, *d)
		} else if h.skippedSplit(d) {
			h.cfg.Logger.Info("the replica of a new region waits for its state", regionField(d.ID))
			if err := h.start(region.InitialPosition(*d, bootstrapRevision), h.cfg.Mutants.EmptyChild); err != nil {
				return err
			}
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return h.bootstrap(missing)
}

// skippedSplit reports whether d's parent passed the split by installing a snapshot.
func (h *Host) skippedSplit(d *pdpb.Descriptor) bool {
	parent := h.Get(d.Origin.Region)
	// In this order: a split creates the child before its index shows as applied.
	return parent != nil && parent.Applied().Index >= d.Origin.Index && h.Get(d.ID) == nil
}

func (h *Host) bootstrapPosition(d pdpb.Descriptor) region.Position {
	pos := region.InitialPosition(d, bootstrapRevision)
	if r := h.cfg.Restored; r != nil {
		pos.Revision, pos.Floor = r.Revision, r.Floor
	}
	return pos
}

// bootstrap creates the first replicas of regions. Their positions are flushed before they vote: a replica that
// forgot where its log starts could vote twice (A7).
func (h *Host) bootstrap(regions []pdpb.Descriptor) error {
	batch := h.cfg.Engine.NewBatch()
	defer batch.Close()
	stateless := map[pdpb.RegionID]bool{}
	for _, d := range regions {
		if log := h.cfg.Logs.Log(d.ID); log.LastIndex() > 0 || log.Hard() != (wal.HardState{}) || d.Epoch > bootstrapEpoch {
			// The state is lost, or the region has changed since bootstrap: a snapshot is needed (D4).
			if len(d.Peers) == 1 {
				return &LostStateError{d.ID}
			}
			stateless[d.ID] = true
			continue
		}
		pos := h.bootstrapPosition(d)
		if err := batch.SetPosition(uint64(d.ID), pos.Append(nil)); err != nil {
			return err
		}
	}
	if err := batch.Commit(); err != nil {
		return fmt.Errorf("failed to create replicas: %w", err)
	}
	if err := h.cfg.Engine.Flush(); err != nil {
		return fmt.Errorf("failed to create replicas: %w", err)
	}
	for _, d := range regions {
		if err := h.start(h.bootstrapPosition(d), !stateless[d.ID]); err != nil {
			return err
		}
		// A new cluster should not wait for election timeouts.
		if !stateless[d.ID] && h.cfg.Preferred != nil && h.cfg.Preferred(d) {
			if err := h.cfg.Groups.Campaign(d.ID); err != nil {
				return err
			}
		}
	}
	h.cfg.Logger.Info("created replicas", zap.Int("regions", len(regions)))
	return nil
}

// discardRestored removes restored data of remote regions: every node is restored from the whole backup. It runs
// only before the first replica has a position.
func (h *Host) discardRestored(regions []pdpb.Descriptor) error {
	if h.cfg.Restored == nil || h.lifecycle.swept {
		return nil
	}
	h.lifecycle.swept = true
	if positions, err := h.cfg.Engine.Positions(); err != nil || len(positions) > 0 {
		return err
	}
	var spans []mvcc.Span
	for i := range regions {
		switch d := &regions[i]; {
		case h.localPeer(d) != 0:
		case i > 0 && h.localPeer(&regions[i-1]) == 0:
			spans[len(spans)-1].End = d.Span.End
		default:
			spans = append(spans, d.Span)
		}
	}
	for _, s := range spans {
		if err := h.cfg.Engine.Discard(s); err != nil {
			return fmt.Errorf("failed to discard restored data of remote regions: %w", err)
		}
	}
	return nil
}
