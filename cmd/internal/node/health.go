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
	"braid/raftstore/rpcid"
)

func (n *Node) openHealth() {
	n.health = health.New(health.Config{
		Self: n.self, Network: n.net, Table: n.table, Regions: n.knownRegions, Samples: n.sampleReplicas, Alarmed: n.corruptAlarm,
		Limits:   cmp.Or(n.tuning.health, health.DefaultLimits(time.Duration(n.cfg.ElectionMs)*time.Millisecond)),
		Registry: n.registry, Logger: n.log,
	})
	n.net.HandleCall(rpcid.HealthNotice, func(_ context.Context, from raftid.StoreID, payload []byte, reply func([]byte, error)) {
		reply(nil, n.health.ServeNotice(from, payload))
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
		}) {
			return
		}
	}
}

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
