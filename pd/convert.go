package pd

import (
	"fmt"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore/reconfig"
	"braid/raftstore/wal"
)

// Conversion to multi-group mode (V3) is one command in the single group's log. The machine that has applied it
// is the seed: pd's first checkpoint, the same on every replica. The region keeps its log, leader and term, and
// pd orders the entries after the command.

// convert completes an accepted pdpb.Convert; c is the new table.
func (m *Machine) convert(c *pdpb.Cluster) {
	m.mode = pdpb.MultiGroup
	// pd's log starts at the command, so that the index and term that clients see continue. No leader can
	// append to an empty log from there: a replica without state may vote, but acknowledges no entry.
	at, _ := m.core.Position(raftid.FirstRegion)
	c.PD.StartIndex, c.PD.StartTerm = at.Upto, at.UptoTerm
	m.core.ForgetSelfOrdered()
}

// seed is the state from which pd starts in a converted cluster.
type seed struct {
	directory *order.Directory
	state     []byte
}

// Converted implements region.Convertible.
func (s *Single) Converted() bool { return s.machine.booted && s.machine.mode == pdpb.MultiGroup }

// SkipConversion implements region.Convertible.
func (s *Single) SkipConversion() {
	mark := pdpb.Mark{Floor: order.NoFloor}
	if s.machine != nil {
		mark = s.Mark()
	}
	s.lastMark.CompareAndSwap(nil, &mark)
}

// publishSeed runs before the replica shows that it has applied the conversion.
func (s *Single) publishSeed() {
	s.seed.Store(&seed{s.machine.Directory(), s.machine.AppendState(nil)})
	s.lastMark.Store(new(s.Mark()))
}

// offerSeed is called before Reconcile. The member table may have announced the conversion first. The replica
// that was then started without state restarts from the seed, because there may be none that has state.
func (h *Host) offerSeed(s *seed) error {
	if s == nil || h.seed != nil {
		return nil
	}
	h.seed = s
	h.observe(s.directory.Cluster)
	if h.seeds(h.id) && h.Replica() == nil {
		return h.stop()
	}
	return nil
}

// seeds reports whether there is a seed for a replica.
func (h *Host) seeds(id raftid.ReplicaID) bool {
	if h.seed == nil {
		return false
	}
	_, listed := h.seed.directory.Cluster.PD.StoreOf(id)
	return listed
}

// writeSeed gives a stopped replica without state its first checkpoint. Like a snapshot, that keeps its term and
// vote. It needs no sync of its own: it precedes the replica's other records, and the region's position holds the
// seed until a quorum of pd has state.
func (h *Host) writeSeed(id raftid.ReplicaID) {
	log := h.cfg.Group.Log
	if !h.seeds(id) || log.Checkpoint() != nil {
		return
	}
	d := &h.seed.directory.Cluster.PD
	start, hard := wal.Position{Index: d.StartIndex, Term: d.StartTerm}, log.Hard()
	if hard.Term < start.Term {
		hard = wal.HardState{Term: start.Term}
	}
	hard.Commit = start.Index
	log.Append(&wal.Record{
		Reset: &start, Hard: &hard,
		Checkpoint: &wal.Checkpoint{Position: start, ConfState: reconfig.ConfState(d), Data: h.seed.state},
	})
}

// campaignFirst lets the region's leader start pd's first election, so that requests do not wait for an election
// timeout. It is repeated until a pre-vote succeeds: the other replicas may not exist yet.
func (o *Oracle) campaignFirst() error {
	r := o.cfg.Host.Replica()
	if r == nil || r.Status().Role.Term > o.cfg.Host.Group().StartTerm {
		return nil
	}
	if leader, _ := o.cfg.RegionLeader(); leader != o.cfg.Single.cfg.Store {
		return nil
	}
	if err := o.cfg.Campaign(raftid.PDGroup); err != nil {
		return fmt.Errorf("failed to start the first PD election: %w", err)
	}
	return nil
}
