package placement

import (
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

type learnerID struct {
	group   raftid.GroupID
	replica raftid.ReplicaID
}

// fill is the progress of a learner that is not a copy yet.
type fill struct {
	snapshotBytes uint64 // the most so far: a snapshot that keeps starting over is no progress
	lag           uint64
	tick          int // of the last progress
}

// trackFill carries an unfilled learner's progress into this round.
func (p *planner) trackFill(g *pdpb.Descriptor, peer pdpb.Peer, report pdpb.PeerReport) {
	if p.scheduler == nil {
		return
	}
	id := learnerID{g.ID, peer.Replica}
	f, known := p.memory.fills[id]
	if !known || report.SnapshotBytes > f.snapshotBytes || report.Store != 0 && report.Lag < f.lag {
		f.tick = p.scheduler.tick
	}
	if f.snapshotBytes = max(f.snapshotBytes, report.SnapshotBytes); report.Store != 0 {
		f.lag = report.Lag
	}
	p.fills[id] = f
}

// dropStalled removes a learner that makes no progress, which frees its budget and the log kept for it (K3). Its
// store is then the last choice for a while.
func (p *planner) dropStalled(g *pdpb.Descriptor, peer pdpb.Peer) bool {
	s := p.scheduler
	f, filling := p.fills[learnerID{g.ID, peer.Replica}]
	if !filling || s.tick-f.tick < stallTicks {
		return false
	}
	if st := s.storeByID[peer.Store]; st != nil {
		st.avoidUntil = s.tick + stallTicks
	}
	if o := s.region(g.ID).operator; o != nil && o.Kind == MoveReplica && o.To == peer.Store {
		o.Result = resultStalled
	}
	p.wait(g, peer.Store, resultStalled+" and is being removed")
	p.change(g, pdpb.RemoveLearner, 0, peer.Store)
	return true
}
