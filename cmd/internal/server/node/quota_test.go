package node

import (
	"errors"
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/cmd/internal/base/config"
)

// A member that returns holds compacted data and newer writes at once, which its peers never did.
func TestReplayRaisesNoQuotaAlarm(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	const quota = 64 * 64 << 10 // in blobValues
	c := newCluster(t, 3, func(c *config.Config) { c.QuotaBytes = quota })
	c.start(c.nodes...)
	n, away := c.nodes[0], c.nodes[2]
	fill := func(prefix string, values int) {
		for i := range values {
			n.putApplied(fmt.Sprint(prefix, i), blobValue(byte(i)))
		}
	}
	fill("old", 52)
	c.stop(away)
	_, err := n.kv.DeleteRange(within(t), &pb.DeleteRangeRequest{Key: []byte("old"), RangeEnd: []byte("ole")})
	c.noError(err)
	c.noError(second(n.kv.Compact(within(t), &pb.CompactionRequest{Revision: n.put("k", ""), Physical: true})))
	c.eventually("both members have collected", func() bool { return max(n.n.store.Disk.DBSize(), c.nodes[1].n.store.Disk.DBSize()) < quota/8 })
	fill("new", 20)

	away.testCluster = &testCluster{t: t, tune: c.tune, nodes: c.nodes}
	away.tune.GCGrace = 2 * time.Second
	c.start(away)
	c.eventually("the member has caught up", func() bool { return away.readsBack("new19", blobValue(19)) })
	if _, err := away.kv.Put(within(t), &pb.PutRequest{Key: []byte("k")}); err != nil {
		t.Fatalf("a put at the member that returned: %v", err)
	}
	c.eventually("the member has collected", func() bool { return away.n.store.Disk.DBSize() < quota/2 })
	if alarms := away.n.users.Alarms(); len(alarms) > 0 {
		t.Fatalf("alarms: %v", alarms)
	}

	// Live data still counts.
	for i := 0; err == nil && i < 64; i++ {
		_, err = away.kv.Put(within(t), &pb.PutRequest{Key: fmt.Append(nil, "more", i), Value: []byte(blobValue(byte(i)))})
	}
	if !errors.Is(err, rpctypes.ErrGRPCNoSpace) || len(away.n.users.Alarms()) == 0 {
		t.Errorf("beyond the quota: %v, with the alarms %v", err, away.n.users.Alarms())
	}
}
