package membership

import (
	"testing"

	tc "braid/cmd/tests/testcluster"
)

// The replica setting of a single group takes effect at its conversion, whatever the number of founders.
func TestConvertKeepsReplicaSetting(t *testing.T) {
	t.Parallel()
	c := newCluster(t, singleGroup, "--region-replicas=3").bootstrap(4)
	c.awaitReplicas(4)
	c.Admin("pd", "convert", "multi-group")
	if got := c.Stores().RegionReplicas; got != 3 {
		t.Fatalf("the replica setting is %d, want 3", got)
	}
	c.awaitReplicas(3)
}

// --single-group stays harmless after a conversion and a recovery, also after the recovery of a member that joined later.
func TestJoinConvertedAndRecovered(t *testing.T) {
	t.Parallel()
	c := newCluster(t, singleGroup).bootstrap(1)
	c.Admin("pd", "convert", "multi-group")
	c.joinAsVoter(c.NewNode())
	for range 2 {
		survivor := c.Nodes[len(c.Nodes)-1]
		c.StopNodes(c.Nodes...)
		bounds.Run(t, c.Bin, "recover", "--data-dir", survivor.DataDir(), "--yes").Text()
		c.Nodes = c.Nodes[len(c.Nodes)-1:]
		c.start(survivor)
		c.joinAsVoter(c.NewNode())
		c.awaitReplicas(2)
	}
}

// etcd logs the member changes that it then refuses.
func TestImportAfterRefusedMemberAdd(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "--max-learners=0")
	c.Bin = tc.Etcd(t)
	n := c.bootstrap(1).Nodes[0]
	refused(t, "too many learner")(c.ctlAt(n, "member", "add", "x", "--learner", "--peer-urls=http://"+tc.FreeAddr(t)))
	c.ctl("put", "k", "v")
	c.StopNodes(n)
	// This refusal is only in the WAL.
	c.use(n, c.Bin, "--backend-batch-interval=1h")
	c.start(n)
	refused(t, "already exists")(c.ctlAt(n, "member", "add", "x", "--peer-urls="+n.PeerURL()))
	tc.Must(t, n.Kill())

	c.use(n, tc.Braid(t))
	c.start(n)
	c.setVoters(c.Nodes)
	if got := c.ctl("get", "k", "--print-value-only"); got != "v\n" {
		t.Errorf("the imported value is %q", got)
	}
}
