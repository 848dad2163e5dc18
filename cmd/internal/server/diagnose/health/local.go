package health

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/rpc/oracle"
	"braid/cmd/internal/server/store"
	"braid/gateway/auth"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/raftstore/transport"
	"braid/region/host"
)

// Local is what a Monitor knows of its node.
type Local interface {
	Regions() []pdpb.Descriptor
	// Samples yields the local replicas.
	Samples(yield func(Sample) bool)
	// Alarmed reports whether the CORRUPT alarm is raised.
	Alarmed() bool
	// ReadPoint returns the newest cut, confirmed by a quorum. Unlike the other methods, it blocks.
	ReadPoint(context.Context) (pdpb.Cut, error)
	// Lagging returns the groups in which this store votes and has not applied everything through a cut.
	Lagging(pdpb.Cut) []raftid.GroupID
	// IsLearner reports whether the member is a learner, and HasCopies whether the regions that such a member is to
	// receive have applied everything through a cut.
	IsLearner() bool
	HasCopies(pdpb.Cut) bool
	// LeaderIndex is the highest commit index of PD that the node has heard of.
	LeaderIndex() uint64
}

// Node implements Local.
type Node struct {
	Self    raftid.StoreID
	Oracle  *oracle.Oracle
	Store   *store.Store
	Host    *host.Host
	Users   *auth.Store
	Table   func() *pdpb.Cluster
	Network *transport.Transport
}

// Regions implements Local.
func (n Node) Regions() []pdpb.Descriptor { return n.Oracle.KnownRegions() }

// Samples implements Local.
func (n Node) Samples(yield func(Sample) bool) {
	for s := range n.Store.ReplicaStatuses() {
		if !yield(Sample{
			Region: s.Region, Initialized: s.Initialized, HasLeader: s.Group.Leader != 0, Leading: s.Group.Leading,
			Pending: s.Pending(), Progress: s.Progress(), Drained: s.Group.Committed <= s.Position.Index,
			Unopened: s.Running && !s.Group.Opened, Heartbeats: s.Group.Heartbeats, ReceivingSnapshot: s.ReceivingSnapshot,
		}) {
			return
		}
	}
}

// Alarmed implements Local.
func (n Node) Alarmed() bool {
	return slices.ContainsFunc(n.Users.Alarms(), func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_CORRUPT })
}

// ReadPoint implements Local.
func (n Node) ReadPoint(ctx context.Context) (pdpb.Cut, error) {
	p, err := n.Oracle.ReadPoint(ctx)
	if err == nil {
		n.Oracle.WantMark(p.Cut) // resolves the idle regions
	}
	return p.Cut, err
}

// Lagging implements Local.
func (n Node) Lagging(cut pdpb.Cut) (groups []raftid.GroupID) {
	if d := n.Oracle.PDGroup(); d.ID == raftid.PDGroup && votes(d, n.Self) {
		if r := n.Oracle.PDReplica(); r == nil || r.Status().Mark.Cut < cut {
			groups = append(groups, d.ID)
		}
	}
	return append(groups, LaggingRegions(n.Self, n.Oracle.KnownRegions(), n.Host, cut)...)
}

// LaggingRegions returns the regions in which a store votes and has not applied everything through a cut. It goes by the
// directory, because a region that was split off meanwhile may have no local replica yet.
func LaggingRegions(self raftid.StoreID, regions []pdpb.Descriptor, h *host.Host, cut pdpb.Cut) (ids []raftid.GroupID) {
	for i := range regions {
		if d := &regions[i]; votes(d, self) && lags(h, d.ID, cut) {
			ids = append(ids, d.ID)
		}
	}
	return ids
}

func votes(d *pdpb.Descriptor, store raftid.StoreID) bool {
	p, ok := d.PeerOn(store)
	return ok && p.Role != pdpb.Learner
}

func lags(h *host.Host, id pdpb.RegionID, cut pdpb.Cut) bool {
	r := h.Served(id)
	return r == nil || !r.ResolvedThrough(cut)
}

// IsLearner implements Local.
func (n Node) IsLearner() bool {
	m, _ := n.Table().Member(n.Self)
	return m.State == pdpb.MemberLearner
}

// HasCopies implements Local. It also waits for the replicas that the planner has yet to add.
func (n Node) HasCopies(cut pdpb.Cut) bool {
	dir := n.Oracle.Directory()
	if dir == nil || dir.Cluster == nil {
		return false
	}
	voting := 0
	for _, m := range dir.Cluster.Members {
		if m.CanVote() {
			voting++
		}
	}
	return !slices.ContainsFunc(dir.Regions, func(d pdpb.Descriptor) bool {
		return placement.OnLearners(dir, voting, d.ID) && lags(n.Host, d.ID, cut)
	})
}

// LeaderIndex implements Local. The cuts are a lower bound while no peer has claimed an index.
func (n Node) LeaderIndex() uint64 {
	return max(n.Network.HighestIndex(), uint64(n.Oracle.Mark().Cut), uint64(n.Host.NewestCut()))
}
