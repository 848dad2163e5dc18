package node

import (
	"slices"
	"testing"
	"time"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/rpc/adminpb"
)

// ledAt counts the regions that each node leads.
func (c *testCluster) ledAt() []int {
	led := make([]int, len(c.nodes))
	for i, n := range c.nodes {
		if n.n == nil {
			continue
		}
		for _, h := range n.n.host.All() {
			if h.Leading() {
				led[i]++
			}
		}
	}
	return led
}

func (c *testCluster) awaitLed(what string, ok func(led []int) bool) {
	c.t.Helper()
	for end := time.Now().Add(patience); !ok(c.ledAt()); {
		if time.Now().After(end) {
			c.t.Fatalf("%s: the nodes lead %v", what, c.ledAt())
		}
		<-time.After(20 * time.Millisecond)
	}
}

func (c *testCluster) pdLeader() int {
	c.t.Helper()
	for end := time.Now().Add(patience); time.Now().Before(end); <-time.After(20 * time.Millisecond) {
		for i, n := range c.nodes {
			if leader, _ := n.n.oracle.Leader(); leader == n.n.self {
				return i
			}
		}
	}
	c.t.Fatal("nobody leads the placement group")
	return 0
}

// slowElections is for tests that need leaders to survive a stall of the machine.
func slowElections(c *config.Config) { c.ElectionMs = 5000 }

// awaitLeadersTogether returns the node that leads all groups. The scheduler then has no more transfers to make.
func (c *testCluster) awaitLeadersTogether() *testNode {
	c.t.Helper()
	var i int
	c.eventually("one node leads all groups", func() bool {
		i = slices.IndexFunc(c.nodes, func(n *testNode) bool { return n.n.store.Leaders.Nodes() > 1 })
		return i >= 0
	})
	return c.nodes[i]
}

// TestLeadersTogether: the regions are led where the placement group is, follow it once, and stay where
// an operator puts them after that.
func TestLeadersTogether(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3, splitAt("c", "f", "i", "l", "o"), slowElections)
	c.start(c.nodes...)
	at := c.pdLeader()
	all := func(led []int) bool { return led[at] == 6 }
	c.awaitLed("a new store", all)

	next := (at + 1) % 3
	admin := c.nodes[at].n.admin
	if err := admin.MoveLeader(within(t), uint64(c.nodes[next].n.self)); err != nil {
		t.Fatal(err)
	}
	at = next
	c.awaitLed("after the placement group moved", func(led []int) bool {
		return all(led) && c.nodes[at].n.store.Leaders.Nodes() == 3 // it has seen that, so that all have followed
	})

	moved := c.nodes[at].n.host.All()[0]
	if _, err := admin.TransferRegion(within(t), &adminpb.TransferRegionRequest{Region: uint64(moved.ID()), Store: uint64(c.nodes[(at+1)%3].n.self)}); err != nil {
		t.Fatal(err)
	}
	c.awaitLed("a region that was moved by hand", func(led []int) bool { return led[at] == 5 && led[(at+1)%3] == 1 })
	// Longer than it takes to look twice.
	for range 3 {
		<-time.After(time.Second)
	}
	if led := c.ledAt(); led[at] != 5 {
		t.Errorf("a region that was moved by hand came back: %v", led)
	}
}

// TestLeadersApart: with that flag they begin on all nodes, but for what a slow machine elects otherwise, and
// do not follow the placement group.
func TestLeadersApart(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3, splitAt("c", "f", "i", "l", "o"), leadersApart)
	c.start(c.nodes...)
	led := 0
	c.awaitLed("apart", func(l []int) bool { led = slices.Max(l); return l[0]+l[1]+l[2] == 6 })
	if led == 6 {
		t.Errorf("one node leads all: %v", c.ledAt())
	}
}

func leadersApart(c *config.Config) { c.RegionLeaders = config.LeadersApart }

// threeReplicas makes the nodes of a larger cluster lack some regions.
func threeReplicas(c *config.Config) { c.RegionReplicas, c.RegionReplicasGiven = 3, true }

// transferLeader moves the leadership of a key's region to another node, and returns that node.
func (c *testCluster) transferLeader(key string) *testNode {
	to := c.replicaOf(key, false)
	d := to.regionOf(key)
	peer, _ := d.PeerOn(to.n.self)
	c.eventually("the leader has changed", func() bool {
		leader := c.replicaOf(key, true)
		if leader != to {
			c.noError(leader.n.raft.Transfer(d.ID, peer.Replica))
		}
		return leader == to
	})
	return to
}
