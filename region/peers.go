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

var _ raftstore.PeerMachine = (*Replica)(nil)

// ChangePeers asks the leader for one configuration change. done is called once and must not block:
// with nil when the change is applied here, else with an error of package reconfig or of
// pdpb.Descriptor.Change. A freeze succeeds as soon as it is proposed. Any goroutine.
func (r *Replica) ChangePeers(c pdpb.PeerChange, done func(error)) {
	if c.Kind == pdpb.Freeze {
		r.enqueue(txnRequest{freeze: &freeze{c, done}})
		return
	}
	r.peers.Change(c, done)
}

// ReportPeers asks the leader for the progress of the region's replicas. done is called once and
// must not block; with false if this replica does not lead. Any goroutine.
func (r *Replica) ReportPeers(done func(pdpb.GroupReport, bool)) { r.peers.Report(done) }

// Addresses implements raftstore.PeerMachine.
func (r *Replica) Addresses() []raftstore.Address { return reconfig.Addresses(&r.pos.Descriptor) }

// ReplicaState implements raftstore.PeerMachine. Until a split is flushed, the child's state exists
// only in the parent's log, which goes when the parent moves away (G2). Whoever asks waits for that
// flush, so it is requested here.
func (r *Replica) ReplicaState() (applied uint64, flushed bool) {
	r.mu.Lock()
	applied, flushed = r.mu.applied.Index, r.mu.durable >= r.mu.mustFlush || r.cfg.Mutants.MoveUnflushed
	r.mu.Unlock()
	if !flushed && r.cfg.Flush != nil {
		r.cfg.Flush()
	}
	return applied, flushed
}

func (r *Replica) setMustFlush(index uint64) {
	r.mu.Lock()
	r.mu.mustFlush = index
	r.mu.Unlock()
}

func (r *Replica) servePeers(h raftstore.Handle) {
	splitting := !r.cfg.Mutants.SplitDuringChange &&
		slices.ContainsFunc(r.inflight.list, func(p *proposal) bool { return p.split != nil })
	freezing := slices.ContainsFunc(r.locks.held, func(l *lock) bool { return l.freeze != nil })
	state := reconfig.State{
		Descriptor: &r.pos.Descriptor, Applied: r.pos.Index, SplitIndex: r.splitIndex, Frozen: Frozen(&r.pos),
		Busy: freezing || splitting || r.locks.pinned() || r.in.shared, // shared fsync needs this store to be the only replica (N6)
	}
	r.peers.Work(h, state)
	if !r.cfg.Mutants.NoPacing && r.pacer.Work(h, state, r.clock) {
		r.cfg.Wake()
	}
}

// changingPeers says that a split must wait.
func (r *Replica) changingPeers() bool {
	return (r.peers.Changing() || r.pos.Descriptor.Joint()) && !r.cfg.Mutants.SplitDuringChange
}

// summarisePeers completes the summary of a configuration change.
func (in *Intake) summarisePeers(info entryInfo, e *raftpb.Entry) (entryInfo, error) {
	d, err := reconfig.Decode(e)
	if err != nil {
		return info, fmt.Errorf("entry %d of region %d: %w", info.index, in.desc.ID, err)
	}
	info.silent, info.peers = false, &d
	if !in.mut.UnreportedPeers {
		info.facts = []pdpb.Fact{{Index: info.index, Peers: &d}}
	}
	in.keep(&info, e.GetData())
	return info, nil
}

func (r *Replica) applyPeers(info *entryInfo) error {
	if old, d := &r.pos.Descriptor, info.peers; d.ID != old.ID || d.Epoch != old.Epoch+1 {
		return fmt.Errorf("%w: entry %d changes %v to %v (G2)", ErrDiverged, info.index, old, d)
	}
	r.pos.Descriptor, r.pos.ConfIndex, r.pos.ConfState = *info.peers, info.index, nil
	r.publishLeader()
	return nil
}

// publishLeader follows a new descriptor, which may be the first here that names the leader.
func (r *Replica) publishLeader() {
	leader := r.storeOf(r.role.Leader)
	r.mu.Lock()
	r.mu.leader = leader
	r.mu.Unlock()
	r.observeLeader(leader)
}
