package region

import (
	"fmt"

	"braid/internal/raftid"
	"braid/region/regionpb"
)

// Conversion to multi-group mode (V3) is a command of the placement machine. Each replica orders its own log
// through that entry, and takes items from pd for the rest. Nothing pauses: writes are evaluated alike in both modes.
//
// The machine's last state, from which pd starts, stays in the position and in snapshots until the first item
// from pd is applied. That item proves that a quorum of pd has the state.

// Convertible is a MetaMachine that can hand the order over to pd. The group's owner calls it.
type Convertible interface {
	// Converted reports whether the state includes the conversion.
	Converted() bool
	// SkipConversion replaces LoadState for a position that no longer holds the machine's state.
	SkipConversion()
}

// HoldsMachine reports whether a position, in a cluster created in single-group mode, includes the placement
// machine. The initial position stands for the bootstrap.
func HoldsMachine(p *Position) bool {
	return p.Descriptor.ID == raftid.FirstRegion && (p.Item == 0 || len(p.Meta) > 0)
}

func (a *applier) convertible() (Convertible, bool) {
	c, ok := a.cfg.Meta.(Convertible)
	return c, ok && a.cfg.Order != nil
}

func (a *applier) converted() bool {
	c, ok := a.convertible()
	return ok && c.Converted()
}

// loadMachine finds out who orders the entries after p.
func (a *applier) loadMachine(p *Position) error {
	if c, ok := a.convertible(); ok && !HoldsMachine(p) {
		c.SkipConversion()
		a.in.own = false
		return nil
	}
	if a.cfg.Meta != nil {
		if err := a.cfg.Meta.LoadState(p.Meta, p); err != nil {
			return fmt.Errorf("region %d: state of the placement machine: %w", a.id, err)
		}
	}
	a.in.own = a.cfg.Orderer != nil && !a.converted()
	return nil
}

// convert follows the item of the conversion.
func (a *applier) convert() {
	a.in.own = false
	a.listener.orderHandedOver(a.in.sealed)
	a.mark.Floor = max(a.mark.Floor, a.cfg.Orderer.Mark().Floor)
	a.pos.Meta = a.cfg.Meta.AppendState(nil)
	a.reportDue = true // later entries may be committed already, and pd has had no report
}

// applyMeta applies a command of the placement machine; p is nil unless it was proposed here. After the conversion
// it has no effect, and its sender turns to pd.
func (a *applier) applyMeta(info *entryInfo, data []byte, p *proposal) error {
	switch {
	case a.cfg.Meta != nil && a.in.own:
		payload, _ := regionpb.DecodeMeta(data)
		a.cfg.Meta.ApplyMeta(info.index, info.term, payload)
		if p != nil {
			a.reply(answer{meta: p.meta})
		}
	case a.in.own || a.id != raftid.FirstRegion:
		return fmt.Errorf("%w: entry %d is of a single-group store", ErrDiverged, info.index)
	case p != nil:
		a.answerAll(p, regionpb.NotLeader)
	}
	return nil
}
