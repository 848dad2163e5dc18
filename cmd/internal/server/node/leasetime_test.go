package node

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/base/config"
	"braid/region/regionpb"
)

// TestSchedulingKeepsLeaseTime splits, transfers, moves and merges regions, twice. No lease may gain more than an
// election timeout in all, and none may lose time.
func TestSchedulingKeepsLeaseTime(t *testing.T) {
	t.Parallel()
	const ttl, leases = 200, 16
	c := newCluster(t, 4, threeReplicas, func(cfg *config.Config) { cfg.ElectionMs = 1000 })
	c.start(c.nodes...)
	n, ctx := c.nodes[0], within(t)
	c.eventually("the scheduler is paused", func() bool { return n.n.membership.PauseScheduler(ctx, true) == nil })
	first := time.Now()
	right := 0
	for id := int64(1); id <= leases; id++ {
		mustDo[*pb.LeaseGrantResponse](t)(pb.NewLeaseClient(n.conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: ttl}))
		if string(regionpb.LeasePlace(id)) >= "m" {
			right++
		}
	}
	last := time.Now()
	if right == 0 || right == leases {
		t.Fatalf("%d of %d leases lie in the right half", right, leases)
	}
	check := func(after string) {
		t.Helper()
		for id := int64(1); id <= leases; id++ {
			most := ttl*time.Second - time.Since(last) + time.Second
			info, _, err := n.n.leases.TimeToLive(ctx, id, false)
			least := ttl*time.Second - time.Since(first)
			if err != nil || info.Remaining > most || info.Remaining < least {
				t.Errorf("after %s, lease %d has %v left (%v), want %v to %v", after, id, info.Remaining, err, least, most)
				return
			}
		}
	}
	for range 2 {
		n.splitNow("m")
		check("a split")
		c.transferLeader("a")
		c.transferLeader("z")
		c.transferLeader("z")
		check("transfers")
		_, spare := n.holders("z")
		n.moveReplica("z", c.replicaOf("z", true), spare)
		check("a move")
		n.mergeNow("m")
		check("a merge")
	}
}
