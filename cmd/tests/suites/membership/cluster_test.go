// Package membership tests member changes, replica moves and upgrades on real processes, using the
// commands that an operator uses.
package membership

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const (
	// timeout bounds every wait. It detects hangs and does not measure speed.
	timeout      = 90 * time.Second
	rootPassword = "secret"

	multiGroup  = "--region-split-keys=b,c,d"
	singleGroup = "--single-group"
)

// prefixes has one key prefix for each region of multiGroup.
var prefixes = []string{"a/", "b/", "c/", "d/"}

var bounds = tc.Bounds{Timeout: timeout, Interval: 250 * time.Millisecond, Attempt: 5 * time.Second, Command: timeout}

// cluster's Nodes are its voters.
type cluster struct {
	*tc.Cluster
	load *load // nil until startLoad
}

// newCluster returns a cluster without members.
func newCluster(t *testing.T, args ...string) *cluster {
	c := &cluster{Cluster: tc.New(t, bounds, tc.Braid(t), 0, args...)}
	c.Config, c.Flags = clientv3.Config{DialTimeout: timeout, DialOptions: quickReconnect}, []string{"--command-timeout=30s"}
	t.Cleanup(func() {
		for _, n := range c.Nodes {
			if err := n.CheckRunning(); err != nil && !t.Failed() {
				t.Error(err)
			}
		}
	})
	return c
}

// bootstrap starts the first members.
func (c *cluster) bootstrap(size int) *cluster {
	c.T.Helper()
	c.AddFounders(size)
	c.start(c.Nodes...)
	return c
}

// start launches voters and waits until each is healthy.
func (c *cluster) start(nodes ...*proc.Node) {
	c.T.Helper()
	c.StartNodes(nodes...)
	for _, n := range nodes {
		c.awaitHealthy(n)
	}
}

func (c *cluster) awaitHealthy(n *proc.Node) {
	c.T.Helper()
	bounds.Eventually(c.T, "health of "+n.Name, func(context.Context) error {
		tc.Must(c.T, n.CheckRunning())
		_, err := c.ctlAt(n, "endpoint", "health")
		return err
	})
}

// etcdctl runs etcdctl without its default timeouts, which a single election can exceed.
func etcdctl(t *testing.T, args ...string) (string, error) {
	return bounds.Run(t, tc.Value(etcdbin.Etcdctl())(t), append([]string{"--command-timeout=1m", "--dial-timeout=20s"}, args...)...).Result()
}

func (c *cluster) ctlAt(n *proc.Node, args ...string) (string, error) {
	return etcdctl(c.T, append(c.ConnectFlags(n), args...)...)
}

// temporary matches the errors after which an operator repeats a member command, as with etcd.
var temporary = regexp.MustCompile(`unhealthy cluster|in sync with leader`)

// tryCtl runs etcdctl against the running voters until it succeeds or fails for good.
func (c *cluster) tryCtl(args ...string) (out string, err error) {
	c.T.Helper()
	bounds.Eventually(c.T, "etcdctl", func(context.Context) error {
		out, err = etcdctl(c.T, append(c.ConnectFlags(c.Running()...), args...)...)
		if err != nil && temporary.MatchString(err.Error()) {
			return err
		}
		return nil
	})
	return out, err
}

func (c *cluster) ctl(args ...string) string {
	c.T.Helper()
	out, err := c.tryCtl(args...)
	tc.Must(c.T, err)
	return out
}

// quickReconnect keeps gRPC's default backoff, which starts at a second, out of the measured pauses.
var quickReconnect = []grpc.DialOption{grpc.WithConnectParams(grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, MaxDelay: time.Second},
	MinConnectTimeout: 20 * time.Second,
})}

// id returns a member's id as etcdctl prints it.
func (c *cluster) id(n *proc.Node) string {
	c.T.Helper()
	list := c.ctl("member", "list")
	for line := range strings.Lines(list) {
		if fields := strings.Split(line, ", "); fields[3] == n.PeerURL() {
			return fields[0]
		}
	}
	c.T.Fatalf("%s is not listed:\n%s", n.Name, list)
	return ""
}

var initialCluster = regexp.MustCompile(`ETCD_INITIAL_CLUSTER="(.*)"`)

// add runs member add and configures the node with what that prints.
func (c *cluster) add(n *proc.Node, flags ...string) {
	c.T.Helper()
	out := c.ctl(append([]string{"member", "add", n.Name, "--peer-urls=" + n.PeerURL()}, flags...)...)
	m := initialCluster.FindStringSubmatch(out)
	if m == nil {
		c.T.Fatalf("member add printed:\n%s", out)
	}
	n.InitialCluster, n.Existing = m[1], true
}

// joinAsLearner is kubeadm's sequence: add a learner, start it, promote it, wait for its health.
func (c *cluster) joinAsLearner(n *proc.Node) {
	c.T.Helper()
	c.add(n, "--learner")
	c.StartNodes(n)
	c.change("can only promote a learner member\n", "promote", c.id(n))
	c.awaitHealthy(n)
	c.setVoters(append(c.Nodes, n))
}

func (c *cluster) joinAsVoter(n *proc.Node) {
	c.T.Helper()
	c.add(n)
	c.start(n)
	c.setVoters(append(c.Nodes, n))
}

// unknownOutcome also covers a member that removes itself and exits before it has responded.
var unknownOutcome = regexp.MustCompile(`request timed out|server stopped|error reading from server`)

// change runs a member command whose change outlives a timeout. A repeated command may then fail
// with the error done.
func (c *cluster) change(done, command, id string) {
	c.T.Helper()
	timedOut := false
	bounds.Eventually(c.T, "member "+command, func(context.Context) error {
		_, err := c.tryCtl("member", command, id)
		switch {
		case err == nil, timedOut && strings.Contains(err.Error(), done):
			return nil
		case !unknownOutcome.MatchString(err.Error()):
			c.T.Fatal(err)
		}
		timedOut = true
		return err
	})
}

// remove removes a member and wipes it at once, as kubeadm reset does.
func (c *cluster) remove(n *proc.Node) {
	c.T.Helper()
	c.change("member not found", "remove", c.id(n))
	c.Wipe(n)
	c.setVoters(slices.DeleteFunc(slices.Clone(c.Nodes), func(v *proc.Node) bool { return v == n }))
}

// setVoters records a change and checks that the member list agrees.
func (c *cluster) setVoters(voters []*proc.Node) {
	c.T.Helper()
	c.Nodes = voters
	if c.load != nil {
		c.load.followMembers()
	}
	list := c.ctl("member", "list")
	for _, n := range voters {
		if want := fmt.Sprintf("started, %s, %s, %s, false\n", n.Name, n.PeerURL(), n.ClientURL()); !strings.Contains(list, want) {
			c.T.Fatalf("the member list lacks %q:\n%s", want, list)
		}
	}
	if strings.Count(list, "\n") != len(voters) {
		c.T.Fatalf("want %d members:\n%s", len(voters), list)
	}
}

func (c *cluster) store(n *proc.Node) tc.Store {
	c.T.Helper()
	list := c.Stores().Stores
	i := slices.IndexFunc(list, func(s tc.Store) bool { return s.Name == n.Name })
	if i < 0 {
		c.T.Fatalf("%s is not among the stores %+v", n.Name, list)
	}
	return list[i]
}

// awaitReplicas waits for cluster version 6 with the given number of voters, and no other replica,
// in every region.
func (c *cluster) awaitReplicas(voters int) {
	c.T.Helper()
	bounds.Eventually(c.T, "replica counts", func(context.Context) error {
		if v := c.Stores().ClusterVersion; v != 6 {
			return fmt.Errorf("cluster version %d", v)
		}
		for _, r := range c.Regions() {
			if !r.HasVoters(voters) {
				return fmt.Errorf("want %d voters: %+v", voters, r)
			}
		}
		return nil
	})
}
