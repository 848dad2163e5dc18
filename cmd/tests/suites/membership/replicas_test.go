package membership

import (
	"context"
	"fmt"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

func (c *cluster) setReplicas(n int) (string, error) {
	return c.Braid("scheduler", "set", fmt.Sprint("--region-replicas=", n)).Result()
}

func TestChangeReplicas(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup, "--region-replicas=3").bootstrap(5)
	c.Admin("scheduler", "pause") // only the test moves replicas
	c.awaitReplicas(3)
	c.fill("a/big/", 2<<20)
	set := func(n int) {
		out, err := c.setReplicas(n)
		tc.Must(t, err)
		t.Log(out)
		for _, r := range c.Regions() { // the endpoint's directory is the one that the command saw
			if voters := slices.DeleteFunc(r.Peers, func(p tc.Peer) bool { return p.Role == "learner" }); len(voters) != n {
				t.Fatalf("region %d has the voters %v, want %d", r.ID, voters, n)
			}
		}
		c.awaitReplicas(n)
	}
	refuses := func(n int, pattern string) {
		regions := fmt.Sprint(c.Regions())
		refused(t, pattern)(c.setReplicas(n))
		if c.Stores().RegionReplicas != 3 || fmt.Sprint(c.Regions()) != regions {
			t.Errorf("the refused change to %d took effect:\n%s", n, c.Admin("store", "list"))
		}
	}
	refuses(4, "must be 3, 5 or 7")
	refuses(7, "the cluster has 5")

	l := c.startLoad()
	l.Repeat(writeInterval, writeTimeout, func(ctx context.Context) error {
		return tc.ErrOf(l.client.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly()))
	})
	l.planned("three to five replicas", func() { set(5) })
	l.planned("five to three replicas", func() { set(3) })
	l.planned("three to five again", func() { set(5) })
	if failures := l.Failures(); len(failures) > 0 {
		t.Errorf("requests failed: %v", failures)
	}

	// The nodes' flags still say three. The setting outlasts a restart, and a reduction drops a dead voter first.
	last := c.Nodes[4]
	c.StopNodes(last)
	c.start(last)
	if r := c.Stores().RegionReplicas; r != 5 {
		t.Errorf("%d replicas after a restart", r)
	}
	c.StopNodes(last)
	bounds.Eventually(t, "the loss of "+last.Name, func(context.Context) error {
		if s := c.store(last); s.Alive {
			return fmt.Errorf("%+v", s)
		}
		return nil
	})
	if set(3); c.store(last).Replicas != 0 {
		t.Errorf("the stopped member kept replicas:\n%s", c.Admin("region", "list"))
	}
	refuses(5, "the cluster has 4")
	c.start(last)
	l.verify()
}
