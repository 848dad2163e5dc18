package region

import (
	"fmt"

	"braid/raftstore"
	"braid/raftstore/raftid"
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

func (r *Replica) convertible() (Convertible, bool) {
	c, ok := r.cfg.Meta.(Convertible)
	return c, ok && r.cfg.Order != nil
}

func (r *Replica) converted() bool {
	c, ok := r.convertible()
	return ok && c.Converted()
}

// loadMachine finds out who orders the entries after p.
func (r *Replica) loadMachine(p *Position) error {
	if c, ok := r.convertible(); ok && !HoldsMachine(p) && !r.cfg.Mutants.PositionNoMeta {
		c.SkipConversion()
		r.in.own = false
		return nil
	}
	if r.cfg.Meta != nil {
		if err := r.cfg.Meta.LoadState(p.Meta, p); err != nil {
			return fmt.Errorf("region %d: state of the placement machine: %w", r.id, err)
		}
	}
	r.in.own = r.cfg.Orderer != nil && !r.converted()
	return nil
}

// convert follows the item of the conversion.
func (r *Replica) convert() {
	r.in.own = false
	r.sealed = max(r.sealed, r.in.sealed)
	r.floor = max(r.floor, r.cfg.Orderer.Mark().Floor)
	r.pos.Meta = r.cfg.Meta.AppendState(nil)
	if r.cfg.Mutants.DropSeed {
		r.pos.Meta = nil
	}
	r.stood = true // later entries may be committed already, and pd has had no report
}

// applyMeta applies a command of the placement machine; p is nil unless it was proposed here. After the conversion
// it has no effect, and its sender turns to pd.
func (r *Replica) applyMeta(info *entryInfo, data []byte, p *proposal) error {
	switch {
	case r.cfg.Meta != nil && (r.in.own || r.cfg.Mutants.LateCommands):
		payload, _ := regionpb.DecodeMeta(data)
		r.cfg.Meta.ApplyMeta(info.index, info.term, payload)
		if p != nil {
			r.reply(answer{meta: p.meta})
		}
	case r.in.own || r.id != raftid.FirstRegion:
		return fmt.Errorf("%w: entry %d is of a single-group store", ErrDiverged, info.index)
	case p != nil:
		r.answerAll(p, regionpb.NotLeader)
	}
	return nil
}

var _ raftstore.CommitMachine = (*Replica)(nil)

// NeedsCommit implements raftstore.CommitMachine: until pd orders, only Raft tells followers what to apply.
func (r *Replica) NeedsCommit() bool { return r.needsCommit.Load() }
