package host

import "braid/pd/pdpb"

// A directory is current if it includes everything that was ordered before Start. A repair leaves a log without
// state, and that log does not name its replica. An older directory, from before the replica was added, would have
// it deleted together with its vote and acknowledged entries (Q3).

// Oracle is the store's view of pd. Its methods do not block.
type Oracle interface {
	MultiGroup() bool
	// WantMark asks pd's stream to reach a cut.
	WantMark(pdpb.Cut)
	// RegionsThrough returns the directory's regions, if it is known to include every change through a cut.
	RegionsThrough(pdpb.Cut) (regions []pdpb.Descriptor, ok bool)
}

// currency is what the host knows of the directory's age. It is guarded by Host.lifecycle.
type currency struct {
	started     pdpb.Cut // of a read point taken after Start
	known       bool     // started is set
	reconciling bool     // MayReconcile has returned true
}

// NeedsReadPoint reports whether MayReconcile or ResolveOrphans waits for ObserveReadPoint.
func (h *Host) NeedsReadPoint(o Oracle) bool {
	multi := o.MultiGroup()
	h.lifecycle.Lock()
	defer h.lifecycle.Unlock()
	return multi && len(h.lifecycle.orphans) > 0 && !h.lifecycle.currency.known
}

// ObserveReadPoint takes a read point that was requested after Start.
func (h *Host) ObserveReadPoint(p pdpb.ReadPoint) {
	h.lifecycle.Lock()
	defer h.lifecycle.Unlock()
	if c := &h.lifecycle.currency; !c.known {
		c.started, c.known = p.Cut, true
	}
}

// MayReconcile reports whether Reconcile may be called. A store with orphans waits for a current directory (Q3),
// unless it starts in single-group mode. Once true, the result stays true.
func (h *Host) MayReconcile(o Oracle) bool {
	h.lifecycle.Lock()
	ok := h.lifecycle.currency.reconciling || len(h.lifecycle.orphans) == 0
	h.lifecycle.Unlock()
	if !ok && o.MultiGroup() {
		if _, current := h.currentRegions(o); !current {
			return false
		}
	}
	h.lifecycle.Lock()
	defer h.lifecycle.Unlock()
	h.lifecycle.currency.reconciling = true
	return true
}

// ResolveOrphans calls DiscardEndedOrphans if the directory is current. It should be repeated while HasOrphans.
func (h *Host) ResolveOrphans(o Oracle) {
	if !h.HasOrphans() || !o.MultiGroup() {
		return
	}
	if regions, ok := h.currentRegions(o); ok {
		h.DiscardEndedOrphans(regions)
	}
}

func (h *Host) currentRegions(o Oracle) ([]pdpb.Descriptor, bool) {
	h.lifecycle.Lock()
	c := h.lifecycle.currency
	h.lifecycle.Unlock()
	if !c.known {
		return nil, false
	}
	regions, ok := o.RegionsThrough(c.started)
	if !ok {
		o.WantMark(c.started) // an idle stream would not get there
	}
	return regions, ok
}
