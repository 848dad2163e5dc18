package recovery

import (
	"context"
	"fmt"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// TestLeasesOutlastPD takes PD's quorum away for longer than the TTL, while the leases' region keeps its leader.
func TestLeasesOutlastPD(t *testing.T) {
	t.Parallel()
	const ttl = 6
	c := startCluster(t, 5, 5)
	home, down := c.parts[0], c.ring[2:]
	c.Admin("region", "transfer", fmt.Sprint(c.Regions()[0].ID), c.ring[0].Name)
	kv := c.KV()
	renewed, idle := c.grant(home.leaseID(0), ttl), c.grant(home.leaseID(1), ttl)
	c.put(home.key("renewed"), "", clientv3.WithLease(renewed))
	c.put(home.key("idle"), "", clientv3.WithLease(idle))
	renew := func(id clientv3.LeaseID) error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := kv.KeepAliveOnce(ctx, id)
		return err
	}
	bounds.Eventually(t, "renewing", func(context.Context) error { return renew(renewed) })
	bounds.Eventually(t, "renewing", func(context.Context) error { return renew(idle) })

	c.KillNodes(down...)
	for end := time.Now().Add((ttl + 2) * time.Second); time.Now().Before(end); {
		if renew(renewed) == nil {
			t.Fatal("a new stream renewed a lease without confirmed settings (F6)")
		}
	}
	for _, n := range down {
		tc.Must(t, n.Launch())
	}
	for _, id := range []clientv3.LeaseID{renewed, idle} {
		bounds.Eventually(t, "reading the TTL", func(context.Context) error {
			resp, err := kv.TimeToLive(bounds.Context(t), id, clientv3.WithAttachedKeys())
			if err == nil && (resp.TTL <= 0 || len(resp.Keys) != 1) {
				t.Fatalf("after the outage, lease %d has %d s and %d keys", id, resp.TTL, len(resp.Keys))
			}
			return err
		})
	}
	// The timers run again.
	tc.Must(t, proc.Poll(bounds.Context(t), 250*time.Millisecond, func() (bool, error) {
		_ = renew(renewed) // the keys show whether enough renewals succeeded
		_, alive := c.values(home)[home.key("idle")]
		return !alive, nil
	}))
	if _, alive := c.values(home)[home.key("renewed")]; !alive {
		t.Error("the renewed lease has expired")
	}
}
