package node

import (
	"math"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/base/config"
)

func TestExtremeDurations(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for _, d := range []time.Duration{math.MaxInt64, 2562047 * time.Hour, time.Hour} {
		t.Run(d.String(), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 1, func(c *config.Config) {
				c.WatchProgressNotifyInterval, c.WarnUnaryRequest, c.StoreRepairAfter = d, d, d
				c.GRPCKeepAliveMinTime, c.GRPCKeepAliveInterval, c.GRPCKeepAliveTimeout = d, d, d
				c.CorruptCheckTime, c.CompactHashCheckTime, c.AutoCompactionRetention = d, d, d.String()
				c.FeatureGates = map[string]bool{"CompactHashCheck": true}
			})
			c.start(c.nodes...)
			n := c.nodes[0]
			rev := n.put("k", "v")
			if resp := <-n.client().Watch(within(t), "k", clientv3.WithRev(rev), clientv3.WithProgressNotify()); len(resp.Events) != 1 {
				t.Errorf("the watch got %v", resp)
			}
		})
	}
}
