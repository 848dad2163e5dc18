package node

import (
	"cmp"
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/health"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

func (n *Node) openHealth() {
	n.health = health.New(health.Config{
		Peers: n.peers, Regions: n.knownRegions, Samples: n.sampleReplicas, Alarmed: n.corruptAlarm,
		Limits:    cmp.Or(n.tuning.health, health.DefaultLimits(time.Duration(n.cfg.ElectionMs)*time.Millisecond)),
		ReadPoint: n.confirmedCut, Lagging: n.laggingVoters, Registry: n.registry, Logger: n.log,
	})
}

// knownRegions also works while the single group's replica, which holds the directory, has no state.
func (n *Node) knownRegions() []pdpb.Descriptor {
	if d := n.pdGroup(); d.ID == singleGroup {
		return []pdpb.Descriptor{d}
	}
	return n.oracle.Regions()
}

// sampleReplicas reads only published state. The order stream shows pending work even if a group's worker hangs.
func (n *Node) sampleReplicas(yield func(health.Sample) bool) {
	for _, r := range n.regions.All() {
		group, _ := n.store.Status(r.ID()) // no leader if the group does not run
		_, newest, subscribed := n.regions.order.State(r.ID())
		pos, stats := r.Applied(), r.Stats()
		behind := subscribed && newest > pos.Item || group.Committed > pos.Index
		unanswered := group.Leading && (group.Last > pos.Index || group.Quiesced && stats.Queued > 0)
		if !yield(health.Sample{
			Region: r.ID(), Initialized: r.Initialized(), HasLeader: group.Leader != 0, Leading: group.Leading,
			Pending:  behind || unanswered,
			Progress: pos.Index + pos.Item + stats.Applied + stats.Swept,
			Drained:  group.Committed <= pos.Index, Heartbeats: group.Heartbeats, ReceivingSnapshot: n.store.ReceivingSnapshot(r.ID()),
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
	if d := n.pdGroup(); d.ID == raftid.PDGroup && votes(&d) {
		if r := n.pdReplica(); r == nil || r.Status().Mark.Cut < cut {
			groups = append(groups, d.ID)
		}
	}
	regions := n.knownRegions()
	for i := range regions {
		if d := &regions[i]; votes(d) {
			if r := n.regions.Served(d.ID); r == nil || !r.ResolvedThrough(cut) {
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
