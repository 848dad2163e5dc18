package membership

import (
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/etcdbin"
	tc "braid/cmd/tests/testcluster"
)

// TestCopiesAreCompressed moves a replica of compressible values, and then to and from a member of the previous release.
func TestCopiesAreCompressed(t *testing.T) {
	t.Parallel()
	const keys, valueBytes = 64, 256 << 10
	c := newCluster(t, multiGroup, "--region-replicas=3").bootstrap(4)
	region, holders, others := c.placeValue()
	for i := range keys {
		tc.Value(c.KV().Put(bounds.Context(t), fmt.Sprint(comparedKey, "/", i), strings.Repeat("abcdefgh", valueBytes/8)))(t)
	}
	leader, left, spare := holders[0], holders[1], others[0]
	move := func(sender, from, to string) {
		c.Admin("region", "transfer", region, sender)
		c.Admin("region", "move", region, from, to)
	}
	checkCopy := func() {
		resp := tc.Value(c.Client(spare).Get(bounds.Context(t), comparedKey+"/", clientv3.WithPrefix(), clientv3.WithCountOnly()))(t)
		if resp.Count != keys {
			t.Errorf("%s has %d of %d keys", spare.Name, resp.Count, keys)
		}
	}

	move(leader.Name, left.Name, spare.Name)
	checkCopy()
	series := fmt.Sprintf("etcd_network_peer_received_bytes_total{From=%q}", c.id(leader))
	received := tc.Value(tc.Metric(bounds.Context(t), spare.ClientURL(), series))(t)
	if received > keys*valueBytes/4 {
		t.Errorf("%s received %.0f bytes for %d bytes of repetitive values", spare.Name, received, keys*valueBytes)
	}

	c.restartWith(release(t, etcdbin.Previous), left)
	move(leader.Name, spare.Name, left.Name)
	move(left.Name, leader.Name, spare.Name)
	checkCopy()
}
