package membership

import (
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// joiner returns a node that adds itself through the first member.
func (c *cluster) joiner(args ...string) *proc.Node {
	n := c.NewNode()
	n.Args = slices.Concat(n.Args, []string{"--join=" + c.Nodes[0].ClientURL()}, args)
	return n
}

// join starts joiners together, and checks that all become voters.
func (c *cluster) join(nodes ...*proc.Node) {
	c.T.Helper()
	c.start(nodes...)
	c.setVoters(append(c.Nodes, nodes...))
}

// TestJoin grows a cluster with TLS and authentication from three members to nine at once, under load.
func TestJoin(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup, "--region-replicas=3")
	c.RequireTLS("")
	c.bootstrap(3)
	c.enableAuth()
	c.unchangedBy(func() {
		refusesToStart(t, c.joiner(), "user name is empty; --join-user")
		refusesToStart(t, c.joiner("--join-user=reader:password"), "permission denied; --join-user")
		refusesToStart(t, c.joiner("--join-user=root:wrong"), "authentication failed")
		otherCA, _ := tc.KeyPair(t, "other", "")
		refusesToStart(t, c.joiner("--join-cacert="+c.WriteFile("other.pem", otherCA)), "x509: .*--join-cacert")
	})

	l := c.startLoad()
	password := c.WriteFile("password", []byte(rootPassword+"\n"))
	var six []*proc.Node
	for range 6 {
		six = append(six, c.joiner("--join-user=root", "--join-password-file="+password))
	}
	l.planned("six join at once", func() { c.join(six...) })

	tc.Must(t, os.Remove(password))
	stale, bare, ids := six[0], six[1], c.ctl("member", "list")
	c.use(bare, c.Bin)
	c.use(stale, c.Bin, "--join=https://"+tc.FreeAddr(t), "--join-user=root", "--join-password-file="+password)
	l.planned("restart without the URL and the password", func() {
		for _, n := range []*proc.Node{stale, bare} {
			c.Braid("store", "ok-to-stop", n.Name, "--wait").Exits(0)
			c.StopNodes(n)
			c.start(n)
		}
	})
	if after := c.ctl("member", "list"); after != ids {
		t.Errorf("restarts changed the members from\n%s\nto\n%s", ids, after)
	}
	l.verify()
}

func TestJoinRefusals(t *testing.T) {
	t.Parallel()
	c := newCluster(t).bootstrap(1)
	first := c.Nodes[0]
	c.unchangedBy(func() {
		unbound, taken, renamed, peerPort := c.joiner(), c.joiner(), c.joiner(), c.NewNode()
		unbound.Args = append(unbound.Args, "--initial-advertise-peer-urls=http://"+tc.FreeAddr(t))
		refusesToStart(t, unbound, "no member can dial this node at its peer URL.*nothing was added")
		// This is what a default of localhost does on another machine.
		taken.Args = append(taken.Args, "--initial-advertise-peer-urls="+strings.Replace(first.PeerURL(), "127.0.0.1", "localhost", 1))
		refusesToStart(t, taken, "another node responds there.*nothing was added")
		renamed.Name = first.Name
		refusesToStart(t, renamed, "choose another --name")
		peerPort.Args = append(peerPort.Args, "--join="+first.PeerURL())
		refusesToStart(t, peerPort, "not the client URL")
		refusesToStart(t, c.joiner(singleGroup), "multi-group mode.*nothing was added")
	})

	// By etcd's rule, one member and one that never starts can add no third.
	dead := c.joiner()
	c.ctl("member", "add", dead.Name, "--peer-urls="+dead.PeerURL())
	second, third := c.joiner(), c.joiner()
	c.start(second, third)
	c.Nodes = append(c.Nodes, second, third)
	id := c.id(dead)
	c.join(dead) // as after an interruption, it takes the member that was added
	if c.id(dead) != id {
		t.Errorf("the member was added as %s, and joined as %s", id, c.id(dead))
	}
}

func TestJoinAfterLoss(t *testing.T) {
	t.Parallel()
	c := newCluster(t).bootstrap(1)
	lost, other := c.joiner(), c.joiner()
	c.join(lost, other)
	c.Wipe(lost)
	refusesToStart(t, lost, `has already been bootstrapped.*"braid store replace `+lost.Name+`"`)
	c.remove(lost)

	// The only member of --join has joined after the removal.
	late := c.joiner()
	c.join(late)
	c.use(lost, c.Bin, "--join="+late.ClientURL())
	c.unchangedBy(func() { refusesToStart(t, lost, "was removed from the cluster.*--join-after-removal") })
	lost.Args = append(lost.Args, "--join-after-removal")
	c.join(lost)
}

// TestJoinWaits interrupts a node that waits for a quorum, and repeats its start.
func TestJoinWaits(t *testing.T) {
	t.Parallel()
	c := newCluster(t).bootstrap(2)
	c.KillNodes(c.Nodes[1])
	n := c.joiner()
	tc.Must(t, n.Launch())
	tc.Must(t, proc.Poll(bounds.Context(t), bounds.Interval, func() (bool, error) {
		return strings.Contains(n.LogTail(), "waiting for the cluster to add this member"), n.CheckRunning()
	}))
	tc.Must(t, n.Signal(syscall.SIGINT))
	tc.Value(n.ExitCode(bounds.Context(t)))(t)
	c.StartNodes(n, c.Nodes[1])
	c.setVoters(append(c.Nodes, n))
}

func TestJoinPreviousRelease(t *testing.T) {
	t.Parallel()
	c := newCluster(t, singleGroup)
	c.Bin = release(t, etcdbin.Previous)
	c.bootstrap(1)
	c.Bin = tc.Braid(t)
	unbound := c.joiner("--initial-advertise-peer-urls=http://" + tc.FreeAddr(t))
	c.unchangedBy(func() { refusesToStart(t, unbound, "no member can dial this node") })
	n := c.joiner()
	c.join(n, c.joiner())

	c.StopNodes(n)
	c.use(n, c.Nodes[0].Bin) // a rollback opens the directory
	c.start(n)
}
