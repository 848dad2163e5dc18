package membership

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

// TestLifecycle takes a cluster from one member to seven and back with etcdctl alone. The last
// member is none of the first three.
func TestLifecycle(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, mode string
		secure     bool
	}{
		{"multi-group", multiGroup, false},
		{"single-group", singleGroup, false},
		{"tls-auth", multiGroup, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, tt.mode)
			if tt.secure {
				c.RequireTLS("")
			}
			c.bootstrap(1)
			if tt.secure {
				c.enableAuth()
			}
			l := c.startLoad()
			for size := 2; size <= 3; size++ {
				l.planned(fmt.Sprintf("grow to %d by a learner", size), func() { c.joinAsLearner(c.NewNode()) })
			}
			originals := slices.Clone(c.Nodes)

			wiped := originals[1]
			l.step("wipe "+wiped.Name, func() { c.Wipe(wiped) })
			l.planned("replace "+wiped.Name, func() {
				c.remove(wiped)
				c.joinAsVoter(wiped)
			})
			for size := 4; size <= 7; size += 2 {
				l.planned(fmt.Sprintf("grow to %d by a voter", size), func() { c.joinAsVoter(c.NewNode()) })
				l.planned(fmt.Sprintf("grow to %d by a learner", size+1), func() { c.joinAsLearner(c.NewNode()) })
			}
			for _, n := range originals {
				l.step("wipe "+n.Name, func() { c.Wipe(n) })
				l.planned("remove the lost "+n.Name, func() { c.remove(n) })
			}
			for len(c.Nodes) > 1 {
				leader := c.Leader()
				l.planned(fmt.Sprintf("remove the leader, %d left", len(c.Nodes)-1), func() { c.remove(leader) })
			}
			l.step("crash the last member", func() {
				tc.Must(t, c.Nodes[0].Kill())
				c.start(c.Nodes[0])
			})
			l.verify()
			if tt.secure {
				c.checkPermissions()
			}
		})
	}
}

func TestFiveMembersSurviveAnyTwo(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup).bootstrap(5)
	l := c.startLoad()
	for i, a := range c.Nodes {
		for _, b := range c.Nodes[i+1:] {
			l.step(fmt.Sprintf("kill %s and %s", a.Name, b.Name), func() {
				tc.Must(t, a.Kill())
				tc.Must(t, b.Kill())
			})
			for _, n := range c.Running() {
				client := c.Dial(n)
				bounds.Eventually(t, "reading every key from "+n.Name, func(ctx context.Context) error {
					_, err := client.Get(ctx, "", clientv3.WithPrefix())
					return err
				})
				client.Close()
			}
			c.start(a, b)
		}
	}
	l.verify()
}

func TestUpdatePeerURL(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup).bootstrap(3)
	l := c.startLoad()
	moved, other := c.Nodes[0], c.Nodes[1]
	l.planned("change the peer URL of "+moved.Name, func() {
		id, old := c.id(moved), moved.Peer
		moved.Peer = tc.FreeAddr(t)
		moved.InitialCluster = strings.Replace(moved.InitialCluster, old, moved.Peer, 1)
		c.ctl("member", "update", id, "--peer-urls="+moved.PeerURL())
		c.StopNodes(moved)
		c.start(moved)
		c.setVoters(c.Nodes)
	})
	// Every quorum now needs the new URL.
	l.step("kill "+other.Name, func() { tc.Must(t, other.Kill()) })
	c.start(other)
	l.verify()
}
