package membership

import (
	"fmt"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/etcdbin"
	tc "braid/cmd/tests/testcluster"
)

// Each member revokes leases with a key in each region, whose leaders are spread over both releases.
func TestRevocationsBetweenReleases(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup, "--region-leaders=apart")
	c.AddFounders(3)
	released := release(t, etcdbin.Previous)
	c.use(c.Nodes[0], released)
	c.start(c.Nodes...)

	// Lease records lie at a hash of their ids, so several ids reach several regions.
	const leasesPerRegion = 4
	for _, n := range c.Nodes {
		client := c.Client(n)
		for i := range leasesPerRegion * len(prefixes) {
			ctx, key := bounds.Context(t), fmt.Sprint(prefixes[i%len(prefixes)], i)
			lease := tc.Value(client.Grant(ctx, 600))(t).ID
			put := tc.Value(client.Put(ctx, key, "", clientv3.WithLease(lease)))(t)
			revoked := tc.Value(client.Revoke(ctx, lease))(t)
			left := tc.Value(client.Get(ctx, key))(t).Count
			ttl := tc.Value(client.TimeToLive(ctx, lease))(t).TTL
			if left != 0 || ttl != -1 || revoked.Header.Revision != put.Header.Revision+1 {
				t.Fatalf("%s was put at revision %d and revoked at %d; %d keys are left, and the TTL is %d", key, put.Header.Revision, revoked.Header.Revision, left, ttl)
			}
		}
	}
}
