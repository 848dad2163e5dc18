package pd

import (
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/reconfig"
)

// ChangePeers changes pd's own configuration if this replica leads and the change is safe. done is called
// once, with nil after the change is applied here. Any goroutine.
func (r *Replica) ChangePeers(c pdpb.PeerChange, done func(error)) { r.peers.Change(c, done) }

// ReportPeers reports the progress of pd's replicas, or false if this one does not lead. Any goroutine.
func (r *Replica) ReportPeers(done func(pdpb.GroupReport, bool)) { r.peers.Report(done) }

// Addresses implements raftstore.StateMachine.
func (r *Replica) Addresses() []raftstore.Address {
	if d := r.descriptor(); d != nil {
		return reconfig.Addresses(d)
	}
	return nil
}

// ReplicaState implements raftstore.StateMachine. The state is as durable as the log that holds it.
func (r *Replica) ReplicaState() (applied uint64, flushed bool) {
	return r.Status().Applied, !r.uninitialized.Load()
}

// descriptor returns the applied configuration, or nil at level 1.
func (r *Replica) descriptor() *pdpb.Descriptor {
	if c := r.machine.Cluster(); c != nil {
		return &c.PD
	}
	return nil
}

// stop fails all pending and future requests. The group must have stopped.
func (r *Replica) stop() {
	r.peers.Stop()
	r.in.mu.Lock()
	r.in.stopped = true
	r.in.mu.Unlock()
	r.role, r.leader = raftstore.Role{}, 0
	for _, q := range append(r.queue, r.take().events...) {
		r.answerEvent(q, order.EventResult{}, r.notLeader())
	}
	r.reads.Fail(func(done readReply) { r.answerRead(done, pdpb.ReadPoint{}, r.notLeader()) })
	r.abandonProposals()
}
