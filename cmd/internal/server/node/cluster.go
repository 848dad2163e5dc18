package node

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/server/admin"
	"braid/gateway"
	"braid/pd/pdpb"
)

// clusterVersion is the API level that all nodes speak: etcd's.
const clusterVersion = "3.7.0"

// clusterView is what the gateway knows of the cluster. Where etcd means its one raft group, the
// group of the placement machine is meant.
type clusterView struct {
	gateway.Disk
	n *Node
}

func (c *clusterView) ClusterID() uint64 { return c.n.cluster }
func (c *clusterView) MemberID() uint64  { return uint64(c.n.self) }

// Members lists the member table.
func (c *clusterView) Members(ctx context.Context, linearizable bool) ([]*pb.Member, error) {
	if linearizable {
		if err := c.syncMembers(ctx); err != nil {
			return nil, err
		}
	}
	d, table := c.n.oracle.Directory(), c.n.table()
	members := table.Members
	if d != nil && d.Cluster != nil && d.Cluster.Version > table.Version {
		members = d.Cluster.Members
	}
	list := make([]*pb.Member, 0, len(members))
	for _, s := range members {
		m := &pb.Member{ID: uint64(s.ID), PeerURLs: s.PeerURLs, ClientURLs: s.ClientURLs, IsLearner: s.State == pdpb.MemberLearner}
		if len(s.ClientURLs) > 0 { // a member that never started has no name, as in etcd
			m.Name = s.Name
		}
		list = append(list, m)
	}
	return list, nil
}

// syncMembers waits until the node knows of every completed membership change.
func (c *clusterView) syncMembers(ctx context.Context) error {
	oracle := c.n.oracle
	if !oracle.MultiGroup() && !c.n.table().PD.HasRole(c.n.self, pdpb.Voter) {
		return c.n.membership.Sync(ctx) // the single group's replica, which holds the directory, may have no state
	}
	p, err := oracle.Settings.ReadPoint(ctx)
	if err != nil {
		return err
	}
	return oracle.AwaitDirectory(ctx, p.Cut)
}

// IsLearner stays true until the member's promotion is complete (N2).
func (c *clusterView) IsLearner() bool {
	select {
	case <-c.n.membership.OwnShare():
		return false
	default:
		m, _ := c.n.table().Member(c.n.self)
		return m.State != pdpb.MemberVoter
	}
}

func (c *clusterView) Leader() uint64 { return uint64(c.n.oracle.KnownLeader()) }

func (c *clusterView) RaftTerm() uint64 {
	if st, ok := c.n.raft.Status(c.n.oracle.Group()); ok {
		return st.Term
	}
	_, term := c.n.oracle.Leader()
	return term
}

func (c *clusterView) RaftIndex() uint64 {
	if st, ok := c.n.raft.Status(c.n.oracle.Group()); ok {
		return st.Committed
	}
	return uint64(c.n.oracle.Mark().Cut) // no member here: what the cuts that came say of it
}

func (c *clusterView) RaftAppliedIndex() uint64 { return c.n.oracle.AppliedIndex() }

// StatusIndexes implements gateway.Cluster. A single group's own indexes already say whether it has caught up.
func (c *clusterView) StatusIndexes() (committed, applied uint64) {
	committed, applied = c.RaftIndex(), c.RaftAppliedIndex()
	if !c.n.oracle.MultiGroup() {
		return committed, applied
	}
	if c.n.oracle.PDReplica() == nil { // it knows only cuts, which are fewer than PD's entries
		committed = max(committed, c.n.net.HighestIndex())
		applied = committed
	}
	return c.n.health.ShownIndex(committed), c.n.health.ShownIndex(applied)
}

func (c *clusterView) Revision() int64 { return int64(c.n.current()) }

// ReadLocal implements gateway.Health.
func (c *clusterView) ReadLocal() error {
	_, _, err := c.n.engine.Get([]byte{0}, c.n.current())
	return err
}

// MoveLeader implements gateway.Cluster.
func (c *clusterView) MoveLeader(ctx context.Context, to uint64) error {
	err := c.n.admin.MoveLeader(ctx, to)
	if errors.Is(err, admin.ErrRefused) {
		return gateway.ErrBadTransferee
	}
	return err
}

// Scrub implements gateway.Cluster.
func (c *clusterView) Scrub(ctx context.Context) error {
	return c.n.store.GC.Defragment(ctx, c.n.cfg.ElectionTimeout())
}

func (c *clusterView) CompactRevision() int64 { return int64(c.n.oracle.Mark().Floor) }

func (c *clusterView) DBSize() (total, inUse int64) {
	b := c.n.store.Disk.DBSize()
	return b, b
}

func (c *clusterView) Keys() int64 { return c.n.engine.LiveKeys() }

func (c *clusterView) DBSizeQuota() int64     { return max(c.n.cfg.QuotaBytes, 0) }
func (c *clusterView) ClusterVersion() string { return clusterVersion }
func (c *clusterView) StorageVersion() string { return clusterVersion }

// CheckCaughtUp implements gateway.Health.
func (c *clusterView) CheckCaughtUp(ctx context.Context) error { return c.n.health.CheckCaughtUp(ctx) }

// CheckRegions implements gateway.Health.
func (c *clusterView) CheckRegions() error { return c.n.health.Report().Err() }

// CheckWritable implements gateway.Health.
func (c *clusterView) CheckWritable(ctx context.Context) error {
	if _, err := c.n.oracle.ReadPoint(ctx); err != nil {
		return err
	}
	return c.n.health.Report().WriteErr()
}
