package host

import (
	"encoding/binary"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// An orphan is a log with entries that Start finds without state, usually because a crash lost an unflushed
// split. If the replica was removed meanwhile and the split is not replayed, nothing else deletes that log.
//
// A log does not name its replica. One that was created with its region is listed in every directory until
// it is removed. A later replica is missing from older directories too, so it records its id before it
// takes an orphan over (X1).

// adopterBits marks the position record that names the replica that took a region's orphan over.
const adopterBits = progressBit | 1<<62

func (h *Host) findOrphans(positions map[uint64][]byte) {
	h.lifecycle.orphans = map[pdpb.RegionID]bool{}
	for _, id := range h.cfg.Logs.LoggedGroups() {
		if id >= raftid.FirstRegion && positions[uint64(id)] == nil && h.cfg.Logs.Log(id).LastIndex() > 0 {
			h.lifecycle.orphans[id] = true
		}
	}
}

// adoptOrphan must precede the start of an uninitialized replica.
func (h *Host) adoptOrphan(d *pdpb.Descriptor) error {
	if !h.lifecycle.orphans[d.ID] {
		return nil
	}
	self, _ := d.PeerOn(h.cfg.Replica.Store)
	adopter, err := h.adopter(d.ID)
	if err != nil || adopter >= self.Replica {
		return err
	}
	if err := h.setPosition(uint64(d.ID)|adopterBits, binary.BigEndian.AppendUint64(nil, uint64(self.Replica))); err != nil {
		return err
	}
	return h.cfg.Engine.Flush()
}

// adopter returns the replica that took a region's orphan over, or 0.
func (h *Host) adopter(id pdpb.RegionID) (raftid.ReplicaID, error) {
	b, _, err := h.cfg.Engine.Position(uint64(id) | adopterBits)
	if len(b) != 8 {
		return 0, err
	}
	return raftid.ReplicaID(binary.BigEndian.Uint64(b)), err
}

// discardOrphans schedules the removal of the orphans whose replicas a directory proves removed.
func (h *Host) discardOrphans(regions []pdpb.Descriptor) error {
	orphans := h.lifecycle.orphans
	for i := 0; i < len(regions) && len(orphans) > 0; i++ {
		d := &regions[i]
		if !orphans[d.ID] {
			continue
		}
		if h.Get(d.ID) != nil {
			delete(orphans, d.ID)
			continue
		}
		// A claimant may be the parent, which may yet replay the split.
		if _, listed := d.PeerOn(h.cfg.Replica.Store); listed || h.claimed(d.Span) {
			continue
		}
		adopter, err := h.adopter(d.ID)
		if err != nil {
			return err
		}
		if adopter < d.NextReplicaID() {
			delete(orphans, d.ID)
			h.mu.Lock()
			h.discardLocked(&discard{span: d.Span, region: d.ID, replica: d.NextReplicaID() - 1})
			h.mu.Unlock()
		}
	}
	return nil
}
