package placement

import (
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// installTicks is how long a learner may install a snapshot, of which it reports no progress. The limit is only for a
// disk that hangs.
const installTicks = 10 * stallTicks

type learnerID struct {
	group   raftid.GroupID
	replica raftid.ReplicaID
}

// fill is the progress of a learner that is not a copy yet.
type fill struct {
	snapshotBytes uint64 // the most so far: a snapshot that keeps starting over is no progress
	lag           uint64
	tick          int            // of the last progress
	sender        raftid.StoreID // by the last report
	// installing lasts until the next progress, because a busy replica may miss a poll.
	installing bool
}

// trackFill carries an unfilled learner's progress into this round.
func (p *planner) trackFill(g *pdpb.Descriptor, peer pdpb.Peer, group pdpb.GroupReport) {
	s := p.scheduler
	if s == nil {
		return
	}
	id, report := learnerID{g.ID, peer.Replica}, group.Peer(peer.Store)
	f, known := p.memory.fills[id]
	if !known {
		f.tick = s.tick
	}
	if report.Store != 0 {
		if report.SnapshotBytes > f.snapshotBytes || report.Lag < f.lag {
			f.tick, f.installing = s.tick, false
			s.noteCopyProgress(group.Leader, peer.Store)
		}
		f.snapshotBytes = max(f.snapshotBytes, report.SnapshotBytes)
		f.installing = f.installing || report.Installing
		f.lag, f.sender = report.Lag, group.Leader
	}
	p.fills[id] = f
}

func (s *statistics) noteCopyProgress(sender, receiver raftid.StoreID) {
	if st := s.storeByID[sender]; st != nil {
		st.sentTick = s.tick
	}
	if st := s.storeByID[receiver]; st != nil {
		st.receivedTick = s.tick
	}
}

// stalled reports whether a learner neither makes progress nor waits behind copies that do. A store has fewer
// snapshot slots than learners. A snapshot that has begun holds a slot of its sender, but its receiver may refuse it.
func (s *statistics) stalled(f fill, receiver raftid.StoreID) bool {
	last := f.tick
	if f.installing {
		return s.tick-last >= installTicks
	}
	if st := s.storeByID[receiver]; st != nil {
		last = max(last, st.receivedTick)
	}
	if st := s.storeByID[f.sender]; st != nil && f.snapshotBytes == 0 {
		last = max(last, st.sentTick)
	}
	return s.tick-last >= stallTicks
}

// dropStalled removes a learner that makes no progress, which frees its budget and the log kept for it (K3). Its
// store is then the last choice for a while.
func (p *planner) dropStalled(g *pdpb.Descriptor, peer pdpb.Peer) bool {
	s := p.scheduler
	f, filling := p.fills[learnerID{g.ID, peer.Replica}]
	if !filling || !s.stalled(f, peer.Store) {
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
