package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
)

// TestLifecycle takes a cluster from one member to seven and back with etcdctl alone. The last
// member is none of the first three.
func TestLifecycle(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, mode string
		secure     bool
	}{
		{"multi-group", multiGroup, false},
		{"single-group", singleGroup, false},
		{"tls-auth", multiGroup, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, tc.mode)
			if tc.secure {
				c.enableTLS()
			}
			c.bootstrap(1)
			if tc.secure {
				c.enableAuth()
			}
			l := c.startLoad()
			for size := 2; size <= 3; size++ {
				l.planned(fmt.Sprintf("grow to %d by a learner", size), func() { c.joinAsLearner(c.newNode()) })
			}
			originals := slices.Clone(c.voters)

			wiped := originals[1]
			l.step("wipe "+wiped.Name, func() { c.wipe(wiped) })
			l.planned("replace "+wiped.Name, func() {
				c.remove(wiped)
				c.joinAsVoter(wiped)
			})
			for size := 4; size <= 7; size += 2 {
				l.planned(fmt.Sprintf("grow to %d by a voter", size), func() { c.joinAsVoter(c.newNode()) })
				l.planned(fmt.Sprintf("grow to %d by a learner", size+1), func() { c.joinAsLearner(c.newNode()) })
			}
			for _, n := range originals {
				l.step("wipe "+n.Name, func() { c.wipe(n) })
				l.planned("remove the lost "+n.Name, func() { c.remove(n) })
			}
			for len(c.voters) > 1 {
				leader := c.leader()
				l.planned(fmt.Sprintf("remove the leader, %d left", len(c.voters)-1), func() { c.remove(leader) })
			}
			l.step("crash the last member", func() {
				must(t, c.voters[0].Kill())
				c.start(c.voters[0])
			})
			l.verify()
			if tc.secure {
				c.checkPermissions()
			}
		})
	}
}

// leader returns the member that etcdctl shows as the leader.
func (c *cluster) leader() (leader *proc.Node) {
	c.t.Helper()
	client := c.client(c.voters...)
	defer client.Close()
	eventually(c.t, "finding the leader", func(ctx context.Context) error {
		for _, leader = range c.voters {
			if s, err := client.Status(ctx, leader.ClientURL()); err != nil || s.Leader == s.Header.MemberId {
				return err
			}
		}
		return errors.New("no member leads")
	})
	return leader
}

func TestFiveMembersSurviveAnyTwo(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup).bootstrap(5)
	l := c.startLoad()
	for i, a := range c.voters {
		for _, b := range c.voters[i+1:] {
			l.step(fmt.Sprintf("kill %s and %s", a.Name, b.Name), func() {
				must(t, a.Kill())
				must(t, b.Kill())
			})
			for _, n := range c.running() {
				client := c.client(n)
				eventually(t, "reading every key from "+n.Name, func(ctx context.Context) error {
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
	moved, other := c.voters[0], c.voters[1]
	l.planned("change the peer URL of "+moved.Name, func() {
		id, old := c.id(moved), moved.Peer
		moved.Peer = freeAddr(t)
		moved.InitialCluster = strings.Replace(moved.InitialCluster, old, moved.Peer, 1)
		c.ctl("member", "update", id, "--peer-urls="+moved.PeerURL())
		must(t, moved.Term(bounded(t)))
		c.start(moved)
		c.setVoters(c.voters)
	})
	// Every quorum now needs the new URL.
	l.step("kill "+other.Name, func() { must(t, other.Kill()) })
	c.start(other)
	l.verify()
}
