package node

import (
	"maps"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
)

// startLearner adds a learner member and starts it.
func (c *testCluster) startLearner() *testNode {
	voter, learner := c.nodes[0], newCluster(c.t, 1).nodes[0]
	cfg := learner.cfg
	c.eventually("the learner is added", func() bool {
		_, err := voter.n.membership.AddMember(within(c.t), urlStrings(cfg.InitialAdvertisePeerURLs), true)
		return err == nil
	})
	cfg.Name, cfg.InitialClusterState, cfg.InitialCluster = "learner", "existing", maps.Clone(voter.cfg.InitialCluster)
	cfg.InitialCluster[cfg.Name] = cfg.InitialAdvertisePeerURLs
	learner.start(learner)
	return learner
}

func TestLearnerOutlivesVoters(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3, threeReplicas, splitAt("m"))
	c.start(c.nodes...)
	c.nodes[0].put("a", "1")
	learner := c.startLearner()
	rev := mvcc.Revision(c.nodes[0].put("x", "2"))
	c.eventually("the learner holds PD's state and both regions", func() bool {
		replicas, pd := learner.n.host.All(), learner.n.oracle.PDReplica()
		return pd != nil && pd.Status().Mark.Rev >= rev &&
			len(replicas) == 2 && replicas[0].CompleteThrough() >= rev && replicas[1].CompleteThrough() >= rev
	})
	c.stop(c.nodes...)
	resp, err := learner.kv.Range(within(t), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Serializable: true})
	if err != nil || resp.Count != 2 {
		t.Fatalf("the learner read %v, %v, want 2 keys", resp, err)
	}
}
