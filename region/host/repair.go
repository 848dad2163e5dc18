package host

import (
	"braid/mvcc"
	"braid/pd/pdpb"
)

// LedgerBits mark the position records that say when the store's data was copied and compared. The host ignores them.
const LedgerBits = progressBit | 1<<60

// Suspend stops a replica whose data must not be served any more. Its log, data and claim stay until the store
// restarts.
func (h *Host) Suspend(id pdpb.RegionID) error {
	h.lifecycle.Lock()
	defer h.lifecycle.Unlock()
	if r := h.Get(id); r != nil && r.running {
		return h.stop(r)
	}
	return nil
}

// ForbidBootstrap records that an engine may lack data, so that its store fills every new replica from a snapshot (G4).
func ForbidBootstrap(batch mvcc.Batch) error { return batch.SetPosition(restoreUsedKey, []byte{1}) }
