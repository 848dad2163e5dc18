package membership

import (
	"testing"

	"braid/cmd/tests/etcdbin"
)

// The replica setting of a single group takes effect at its conversion, whatever the number of founders.
func TestConvertKeepsReplicaSetting(t *testing.T) {
	t.Parallel()
	c := newCluster(t, singleGroup, "--region-replicas=3").bootstrap(4)
	c.awaitReplicas(4)
	c.braid("pd", "convert", "multi-group")
	if got := c.stores().RegionReplicas; got != 3 {
		t.Fatalf("the replica setting is %d, want 3", got)
	}
	c.awaitReplicas(3)
}

// --single-group stays harmless after a conversion and a recovery, also after the recovery of a member that joined later.
func TestJoinConvertedAndRecovered(t *testing.T) {
	t.Parallel()
	c := newCluster(t, singleGroup).bootstrap(1)
	c.braid("pd", "convert", "multi-group")
	c.joinAsVoter(c.newNode())
	for range 2 {
		survivor := c.voters[len(c.voters)-1]
		for _, n := range c.voters {
			must(t, n.Term(bounded(t)))
		}
		_, err := run(t, c.bin, "recover", "--data-dir", survivor.DataDir(), "--yes")
		must(t, err)
		c.voters = c.voters[len(c.voters)-1:]
		c.start(survivor)
		c.joinAsVoter(c.newNode())
		c.awaitReplicas(2)
	}
}

// etcd logs the member changes that it then refuses.
func TestImportAfterRefusedMemberAdd(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "--max-learners=0")
	c.bin = binary(t, etcdbin.Etcd)
	n := c.bootstrap(1).voters[0]
	refused(t, "too many learner")(c.ctlAt(n, "member", "add", "x", "--learner", "--peer-urls=http://"+freeAddr(t)))
	c.ctl("put", "k", "v")
	must(t, n.Term(bounded(t)))
	// This refusal is only in the WAL.
	c.use(n, c.bin, "--backend-batch-interval=1h")
	c.start(n)
	refused(t, "already exists")(c.ctlAt(n, "member", "add", "x", "--peer-urls="+n.PeerURL()))
	must(t, n.Kill())

	c.use(n, binary(t, braidBin))
	c.start(n)
	c.setVoters(c.voters)
	if got := c.ctl("get", "k", "--print-value-only"); got != "v\n" {
		t.Errorf("the imported value is %q", got)
	}
}
