package health

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/oracle"
	"braid/cmd/internal/store"
	"braid/gateway/auth"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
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
}

// Node implements Local.
type Node struct {
	Self   raftid.StoreID
	Oracle *oracle.Oracle
	Store  *store.Store
	Host   *host.Host
	Users  *auth.Store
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

// Lagging goes by the directory, because a region that was split off meanwhile may have no local replica yet.
func (n Node) Lagging(cut pdpb.Cut) (groups []raftid.GroupID) {
	votes := func(d *pdpb.Descriptor) bool { p, ok := d.PeerOn(n.Self); return ok && p.Role != pdpb.Learner }
	if d := n.Oracle.PDGroup(); d.ID == raftid.PDGroup && votes(d) {
		if r := n.Oracle.PDReplica(); r == nil || r.Status().Mark.Cut < cut {
			groups = append(groups, d.ID)
		}
	}
	regions := n.Oracle.KnownRegions()
	for i := range regions {
		if d := &regions[i]; votes(d) {
			if r := n.Host.Served(d.ID); r == nil || !r.ResolvedThrough(cut) {
				groups = append(groups, d.ID)
			}
		}
	}
	return groups
}
