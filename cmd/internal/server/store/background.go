package store

import (
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"braid/internal/background"
	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
	"braid/raftstore/standing"
)

// NewBudget returns a node's budget for background work, and registers its metrics. The store's start makes it follow the clients.
func NewBudget(cpus func() float64, timerSlack time.Duration, registry prometheus.Registerer) *background.Budget {
	waited := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "braid_background_wait_seconds_total", Help: "Time for which background work was held back, by its kind and the cause.",
	}, []string{"work", "cause"})
	budget := background.New(background.Config{
		CPUs: cpus, CPUUsed: cpuUsed, TimerSlack: max(timerSlack, 0),
		OnWait: func(work string, cause background.Cause, took time.Duration) {
			waited.WithLabelValues(work, string(cause)).Add(took.Seconds())
		},
	})
	registry.MustRegister(waited, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "braid_background_share_cores", Help: "CPU that background work may use while the node has clients.",
	}, budget.Cores))
	return budget
}

func (s *Store) demand() background.Demand {
	c := s.cfg
	d := background.Demand{Revision: int64(c.Oracle.Mark().Rev), Requests: c.Served().Requests + s.forwarded.Load(), Urgency: s.urgency()}
	if pd := c.Oracle.PDReplica(); pd != nil {
		d.Requests += pd.ReadPoints()
	}
	return d
}

// urgency is the least that the store's background work has. A move off a full disk needs its receiver and the region's
// other replicas too, so nothing is held back while any member's disk is full.
func (s *Store) urgency() (u background.Urgency) {
	c := s.cfg
	if s.ending.Load() || s.Disk.belowHeadroom() || c.Network.PeerDiskFull() {
		return background.Urgent
	}
	regions := c.Oracle.Regions()
	table := c.Peers.Table()
	beforeLoss := votersBeforeLoss(table, c.Oracle.Directory().RegionReplicas())
	repairing := func(r pdpb.Descriptor) bool {
		return isRepairing(&r, c.Peers.Self, table, beforeLoss, c.Network.Standing)
	}
	if slices.ContainsFunc(regions, repairing) {
		u = background.Repair
	}
	missing := func(r pdpb.Descriptor) bool { return isMissingVoter(&r, c.Peers.Self, c.Host.Get(r.ID) != nil) }
	if c.Host.Discarding() && slices.ContainsFunc(regions, missing) { // it may be waiting for the span (X3)
		u = background.Repair
	}
	for _, snapshot := range c.Raft.Copies() {
		if snapshot.Blocks {
			return background.Urgent
		}
		if snapshot.To == 0 { // a voter waits for a slot that another copy holds
			u = max(u, background.Repair)
			continue
		}
		if i := slices.IndexFunc(regions, func(r pdpb.Descriptor) bool { return r.ID == snapshot.Group }); i >= 0 {
			u = max(u, copyUrgency(&regions[i], snapshot.To, beforeLoss, c.Network.Standing))
		}
	}
	return u
}

// isMissingVoter leaves out learners, since a planned move can bring a region back to a store that has just given it up.
func isMissingVoter(region *pdpb.Descriptor, store raftid.StoreID, hosted bool) bool {
	peer, placed := region.PeerOn(store)
	return placed && peer.Role != pdpb.Learner && !hosted
}

// votersBeforeLoss returns the voters below which a region may have lost some. If every removed member has a finished
// replacement, regions have fewer only because the cluster is growing.
func votersBeforeLoss(table *pdpb.Cluster, replicas int) int {
	unreplaced := func(id raftid.StoreID) bool {
		m, listed := table.Member(membership.ReplacementID(table, id))
		return !listed || m.State != pdpb.MemberVoter || m.Leaving
	}
	if !slices.ContainsFunc(table.Removed, unreplaced) {
		return 0
	}
	return min(replicas, membership.VotingMembers(table))
}

// isRepairing reports whether a store has a replica of a region whose learner makes up for a lost voter. Such a repair goes
// on after its copy, since the replicas are compared before the promotion.
func isRepairing(region *pdpb.Descriptor, store raftid.StoreID, table *pdpb.Cluster, votersBeforeLoss int, standingOf func(raftid.StoreID) standing.Standing) bool {
	_, placed := region.PeerOn(store)
	return placed && slices.ContainsFunc(region.Peers, func(p pdpb.Peer) bool {
		if p.Role != pdpb.Learner {
			return false
		}
		m, listed := table.Member(p.Store) // the replicas of a learner member are never promoted
		return listed && m.State != pdpb.MemberLearner && copyUrgency(region, p.Replica, votersBeforeLoss, standingOf) >= background.Repair
	})
}

// copyUrgency lets the sender and the receiver of a copy come to the same result, each from what it knows.
func copyUrgency(region *pdpb.Descriptor, to raftid.ReplicaID, votersBeforeLoss int, standingOf func(raftid.StoreID) standing.Standing) background.Urgency {
	voters := region.Voters()
	ready := slices.DeleteFunc(slices.Clone(voters), func(store raftid.StoreID) bool {
		peer, _ := region.PeerOn(store)
		return peer.Replica == to || standingOf(store) >= standing.CatchingUp
	})
	switch {
	case len(ready) < raftid.Quorum(len(voters)):
		return background.Urgent
	case len(ready) < max(len(voters), votersBeforeLoss):
		return background.Repair
	}
	return background.Planned
}
