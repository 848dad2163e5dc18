package node

import (
	"cmp"
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/health"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

func (n *Node) openHealth() {
	n.health = health.New(health.Config{
		Peers: n.peers, Regions: n.oracle.KnownRegions, Samples: n.sampleReplicas, Alarmed: n.corruptAlarm,
		Limits:    cmp.Or(n.tuning.health, health.DefaultLimits(n.cfg.ElectionTimeout())),
		ReadPoint: n.confirmedCut, Lagging: n.laggingVoters, Registry: n.registry, Logger: n.log,
	})
}

// sampleReplicas reads only published state. The order stream shows pending work even if a group's worker hangs.
func (n *Node) sampleReplicas(yield func(health.Sample) bool) {
	for _, r := range n.host.All() {
		group, _ := n.raft.Status(r.ID()) // no leader if the group does not run
		_, newest, subscribed := n.oracle.Client.State(r.ID())
		pos, stats := r.Applied(), r.Stats()
		behind := subscribed && newest > pos.Item || group.Committed > pos.Index
		unanswered := group.Leading && (group.Last > pos.Index || group.Quiesced && stats.Queued > 0)
		if !yield(health.Sample{
			Region: r.ID(), Initialized: r.Initialized(), HasLeader: group.Leader != 0, Leading: group.Leading,
			Pending:  behind || unanswered,
			Progress: pos.Index + pos.Item + stats.Applied + stats.Swept,
			Drained:  group.Committed <= pos.Index, Heartbeats: group.Heartbeats, ReceivingSnapshot: n.raft.ReceivingSnapshot(r.ID()),
		}) {
			return
		}
	}
}

func (n *Node) confirmedCut(ctx context.Context) (pdpb.Cut, error) {
	p, err := n.oracle.ReadPoint(ctx)
	if err == nil {
		n.oracle.WantMark(p.Cut) // resolves the idle regions
	}
	return p.Cut, err
}

// laggingVoters goes by the directory, because a region that was split off meanwhile may have no local replica yet.
func (n *Node) laggingVoters(cut pdpb.Cut) (groups []raftid.GroupID) {
	votes := func(d *pdpb.Descriptor) bool { p, ok := d.PeerOn(n.self); return ok && p.Role != pdpb.Learner }
	if d := n.oracle.PDGroup(); d.ID == raftid.PDGroup && votes(d) {
		if r := n.oracle.PDReplica(); r == nil || r.Status().Mark.Cut < cut {
			groups = append(groups, d.ID)
		}
	}
	regions := n.oracle.KnownRegions()
	for i := range regions {
		if d := &regions[i]; votes(d) {
			if r := n.host.Served(d.ID); r == nil || !r.ResolvedThrough(cut) {
				groups = append(groups, d.ID)
			}
		}
	}
	return groups
}

// CheckCaughtUp implements gateway.CatchUpChecker.
func (c *clusterView) CheckCaughtUp(ctx context.Context) error { return c.n.health.CheckCaughtUp(ctx) }

func (n *Node) corruptAlarm() bool {
	return slices.ContainsFunc(n.users.Alarms(), func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_CORRUPT })
}

// CheckRegions implements gateway.RegionChecker.
func (c *clusterView) CheckRegions() error { return c.n.health.Report().Err() }

// CheckWritable implements gateway.RegionChecker.
func (c *clusterView) CheckWritable(ctx context.Context) error {
	if _, err := c.n.oracle.ReadPoint(ctx); err != nil {
		return err
	}
	return c.n.health.Report().WriteErr()
}
