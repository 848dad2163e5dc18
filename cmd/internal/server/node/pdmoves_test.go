package node

import (
	"slices"
	"testing"
	"time"

	"braid/cmd/internal/base/config"
	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// TestReplaceAllPDVoters drains pd's five voters under writes while another node is down. That node then
// has to find pd with all the voters it knows stopped.
func TestReplaceAllPDVoters(t *testing.T) {
	if testing.Short() {
		t.Skip("runs eleven nodes")
	}
	// Not parallel: the handshakes of 55 pairs of nodes would starve other tests.
	c := newCluster(t, 11, threeReplicas, func(c *config.Config) { c.HeartbeatMs, c.ElectionMs = 100, 1000 })
	c.start(c.nodes...)
	var old, others []*testNode
	for _, n := range c.nodes {
		c.eventually("the cluster version is raised", func() bool { return n.n.table().Version > 0 })
		if slices.Contains(n.n.oracle.PDGroup().Voters(), n.n.self) {
			old = append(old, n)
		} else {
			others = append(others, n)
		}
	}
	sleeper, writer := others[0], others[1]
	c.stop(sleeper)
	rev := writer.put("k", "v")
	var longest time.Duration
	for _, n := range old {
		if err := writer.n.membership.DrainStore(within(t), uint64(n.n.self), true); err != nil {
			t.Fatal(err)
		}
		c.eventually(n.cfg.Name+" has destroyed its replica of pd", func() bool {
			began := time.Now()
			if rev++; writer.put("k", "v") != rev {
				t.Fatalf("revision %d was skipped or repeated", rev)
			}
			longest = max(longest, time.Since(began))
			return !membership.HasReplicas(writer.n.oracle.Directory(), n.n.self) && !slices.Contains(n.n.wal.Groups(), raftid.PDGroup)
		})
	}
	t.Logf("the longest write took %v", longest)
	c.stop(c.nodes...)
	c.start(others...)
	c.start(old[0])
	for _, n := range []*testNode{sleeper, old[0]} {
		if rev++; n.put("k", "v") != rev || n.n.oracle.PDReplica() != nil {
			t.Errorf("%s missed revision %d, or runs a replica of pd", n.cfg.Name, rev)
		}
	}
}

// The first target has stopped after its request was accepted, so its move stays in the member table.
func TestMoveLeaderOverridesAStuckRequest(t *testing.T) {
	skipIfShort(t)
	c := newCluster(t, 7, threeReplicas, func(c *config.Config) { c.HeartbeatMs, c.ElectionMs = 100, 1000 })
	c.start(c.nodes...)
	leader := c.nodes[c.pdLeader()].n
	c.eventually("the cluster version is raised", func() bool { return leader.table().Level == pdpb.LevelMax })
	voters := leader.oracle.PDGroup().Voters()
	outside := slices.DeleteFunc(slices.Clone(c.nodes), func(n *testNode) bool { return slices.Contains(voters, n.n.self) })
	stuck, healthy := outside[0].n.self, outside[1].n.self
	c.stop(outside[0])
	move := pdpb.Move{Group: raftid.PDGroup, From: voters[0], To: stuck}
	res, err := leader.oracle.Propose(within(t), order.Event{Kind: order.EventCluster, Command: &pdpb.Command{Kind: pdpb.StartMove, Move: move}})
	if err != nil || res.Refusal != 0 {
		t.Fatal(err, res.Refusal)
	}
	if err := leader.membership.Sync(within(t)); err != nil {
		t.Fatal(err)
	}
	if err := leader.admin.MoveLeader(within(t), uint64(healthy)); err != nil {
		t.Fatal(err)
	}
	c.eventually("the healthy member leads", func() bool { id, _ := leader.oracle.Leader(); return id == healthy })
}
