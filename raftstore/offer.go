package raftstore

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"braid/internal/raftid"
)

// offerLagMax is how many entries a replica may lack that is offered the leadership: about as many as are on
// their way under load.
const offerLagMax = 64

// offer is an optional transfer of leadership. A new leader serves nothing until it has applied the log, so the
// transfer waits for evidence that its target keeps up. An earlier poll is none: a backlog builds up within a second.
type offer struct {
	to      raftid.ReplicaID
	applied uint64 // by the leader when it made the offer
	until   int    // on the polls' clock
}

// offered returns the replica that has an open offer, or zero.
func (p *polling) offered() raftid.ReplicaID {
	if p.clock > p.offer.until {
		return 0
	}
	return p.offer.to
}

// serveOffer makes an offer, unless to is zero, and transfers leadership once the open offer's target has caught up.
func (g *Group) serveOffer(to raftid.ReplicaID) {
	if g.state != raft.StateLeader {
		return
	}
	if to != 0 {
		g.polls.offer = offer{to: to, until: g.polls.clock + g.cfg.ElectionTicks/2}
		// A busy leader has polled before, unless some members are too old to know polls.
		if g.polls.peer(to) != nil {
			g.polls.offer.applied = g.PollPeers().applied
		}
	}
	if to = g.polls.offered(); to == 0 {
		return
	}
	if p := g.polls.peer(to); p != nil && p.applied < g.polls.offer.applied {
		return
	}
	g.polls.offer = offer{}
	hasLog := false
	g.rn.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		hasLog = hasLog || id == uint64(to) && pr.State == tracker.StateReplicate && pr.Match+offerLagMax >= g.last
	})
	if hasLog && !g.voterStandingsAtLeader().WaitsForCopy() {
		g.Transfer(to)
	}
}

// Transferee returns the replica to which this one is transferring its leadership, or zero; owner only.
func (g *Group) Transferee() raftid.ReplicaID {
	return raftid.ReplicaID(g.rn.BasicStatus().LeadTransferee)
}
