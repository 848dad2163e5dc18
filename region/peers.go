package region

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/reconfig"
)

// The life of a configuration change:
//
//	check    the leader polls its replicas and checks the change against them (package reconfig)
//	propose  the entry carries the region's next descriptor; writes go on before and behind it
//	commit   raft and addressing follow it (D5)
//	order    it is a fact of a report, consumes no revision, and no fence voids it; the directory follows (G1)
//	apply    the position follows, and with it restarts, snapshots and the children of splits
//
// A region has at most one split or configuration change that is proposed and not applied (G2).

// ChangePeers asks the leader for one configuration change. done is called once and must not block:
// with nil when the change is applied here, else with an error of package reconfig or of
// pdpb.Descriptor.Change. A freeze succeeds as soon as it is proposed. Any goroutine.
func (r *Replica) ChangePeers(c pdpb.PeerChange, done func(error)) {
	if c.Kind == pdpb.Freeze {
		r.mailbox.addTxn(txnRequest{freeze: &freeze{c, done}})
		return
	}
	r.peers.Change(c, done)
}

// ReportPeers asks the leader for the progress of the region's replicas. done is called once and
// must not block; with false if this replica does not lead. Any goroutine.
func (r *Replica) ReportPeers(done func(pdpb.GroupReport, bool)) { r.peers.Report(done) }

// Addresses implements raftstore.StateMachine.
func (r *Replica) Addresses() []raftstore.Address {
	return reconfig.Addresses(&r.applier.position().Descriptor)
}

// ReplicaState implements raftstore.StateMachine. Until a split is flushed, the child's state exists
// only in the parent's log, which goes when the parent moves away (G2). The caller waits for that
// flush, so it is requested here.
func (r *Replica) ReplicaState() (applied uint64, flushed bool) {
	s := r.reader.status()
	applied, flushed = s.index, s.mustFlush <= r.mailbox.durableIndex()
	if !flushed && r.cfg.Flush != nil {
		r.cfg.Flush()
	}
	return applied, flushed
}

// peerState returns what a configuration change is checked against, apart from what only the leader knows.
func (a *applier) peerState() reconfig.State {
	return reconfig.State{
		Descriptor: &a.pos.Descriptor, Applied: a.pos.Index, SplitIndex: a.splitIndex, Frozen: Frozen(&a.pos),
		Busy: a.in.shared, // shared fsync needs this store to be the only replica (N6)
	}
}

// servePeers runs configuration changes, and paces writes by the followers' progress.
func (ld *leader) servePeers(h raftstore.Handle, state reconfig.State) {
	splitting := slices.ContainsFunc(ld.inflight.list, func(p *proposal) bool { return p.split != nil })
	freezing := slices.ContainsFunc(ld.locks.held, func(l *lock) bool { return l.freeze != nil })
	state.Busy = state.Busy || freezing || splitting || ld.locks.pinned()
	ld.peers.Work(h, state)
	if ld.pacer.Work(h, state, ld.clock) {
		ld.cfg.Wake()
	}
}

// changingPeers reports whether a configuration change is under way, for which a split or a freeze must wait.
func (ld *leader) changingPeers() bool {
	return ld.peers.Changing() || ld.pos().Descriptor.Joint()
}

// summarisePeers completes the summary of a configuration change.
func (in *Intake) summarisePeers(info entryInfo, e *raftpb.Entry) (entryInfo, error) {
	d, err := reconfig.Decode(e)
	if err != nil {
		return info, fmt.Errorf("entry %d of region %d: %w", info.index, in.desc.ID, err)
	}
	info.silent, info.peers = false, &d
	info.facts = []pdpb.Fact{{Index: info.index, Peers: &d}}
	in.keep(&info, e.GetData())
	return info, nil
}

func (a *applier) applyPeers(info *entryInfo) error {
	if old, d := &a.pos.Descriptor, info.peers; d.ID != old.ID || d.Epoch != old.Epoch+1 {
		return fmt.Errorf("%w: entry %d changes %v to %v (G2)", ErrDiverged, info.index, old, d)
	}
	a.pos.Descriptor, a.pos.ConfIndex, a.pos.ConfState = *info.peers, info.index, nil
	a.reconfigured()
	return nil
}
