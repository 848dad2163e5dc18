// Package applications runs real programs on Braid, and on etcd as a control. See README.md.
package applications

import (
	"context"
	"flag"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/largecluster"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var (
	enable     = flag.Bool("enable", false, "run all applications, and run each on etcd too")
	production = flag.Bool("production", false, tc.ProductionUsage)
)

// Attempt exceeds etcd's request timeout of 7 s, so that an application reports its own error.
var bounds = tc.Bounds{Timeout: 3 * time.Minute, Interval: 100 * time.Millisecond, IntervalMax: time.Second, Attempt: 30 * time.Second, Report: 30 * time.Second}

const (
	// leaseSeconds outlasts an election on a busy machine, so no lock may be lost with a node.
	leaseSeconds = 60
	// stepWrites is how many writes show that an application works. They rotate through its regions, which are fewer.
	stepWrites = 6
)

func skipUnlessEnabled(t *testing.T) {
	t.Helper()
	if !*enable {
		t.Skip("needs -enable; see README.md")
	}
}

// cluster is Braid's large cluster, or three nodes of etcd.
type cluster struct{ *tc.Cluster }

// security is what an application gets under -production.
type security int

const (
	tlsAndPassword security = iota
	tlsOnly
)

func (s security) start(c *tc.Cluster) cluster {
	switch {
	case !*production:
		c.StartAll()
	case s == tlsOnly:
		c.RequireTLS("")
		c.StartAll()
	default:
		c.StartProduction()
	}
	return cluster{c}
}

// onStores runs a test on a new Braid cluster with these ascending region boundaries, and with -enable on etcd too.
func onStores(t *testing.T, s security, boundaries []string, test func(*testing.T, cluster)) {
	t.Run("braid", func(t *testing.T) {
		c := s.start(tc.New(t, bounds, tc.Braid(t), largecluster.Members, largecluster.Flags(boundaries)...))
		layout := tc.Value(largecluster.Arrange(bounds.Context(t), c.Cluster.Cluster, tc.WithDefaults(c.Flags, c.CertFlags("--")...)...))(t)
		// An application that prefers its first endpoint then uses the member without replicas.
		c.Nodes = layout.Nodes
		test(t, c)
		c.checkSpread(boundaries)
		tc.Must(t, layout.Check(bounds.Context(t)))
	})
	if *enable {
		t.Run("etcd", func(t *testing.T) { test(t, s.start(tc.New(t, bounds, tc.Etcd(t), 3))) })
	}
}

// needLastingTokens skips the control of an application that does not recover from the loss of its token.
func (c cluster) needLastingTokens() {
	if *production && c.Bin != tc.Braid(c.T) {
		c.T.Skip("on etcd, restarts lose the token")
	}
}

// checkSpread fails unless the test has written to every region. An application's new release may rename its keys.
func (c cluster) checkSpread(boundaries []string) {
	if regions := len(c.Regions()); regions <= len(boundaries) {
		c.T.Errorf("%d boundaries gave %d regions", len(boundaries), regions)
	}
	history := c.history(tc.AllKeys)
	edges := slices.Concat([]string{tc.AllKeys.Start}, boundaries, []string{tc.AllKeys.End})
	for i := range len(edges) - 1 {
		region := tc.Span{Start: edges[i], End: edges[i+1]}
		if !slices.ContainsFunc(history, func(e tc.Event) bool { return region.Contains(e.Key) }) {
			c.T.Errorf("nothing was written to the region %s", region)
		}
	}
}

// history returns a span's events up to now. Nothing compacts these clusters.
func (c cluster) history(span tc.Span) []tc.Event {
	c.T.Helper()
	revision := c.awaitReads()
	watch := c.Watch(c.Running()[0], tc.AllKeys, 1)
	defer watch.Stop()
	return slices.DeleteFunc(slices.Clone(watch.Await(revision)), func(e tc.Event) bool { return !span.Contains(e.Key) })
}

// killInTurn kills and restarts each node. It calls progress before the first kill and after each of these steps.
func (c cluster) killInTurn(progress func(when string)) {
	c.T.Helper()
	progress("at the start")
	victims := c.Nodes
	if testing.Short() {
		victims = victims[:3] // one member of each kind
	}
	for _, n := range victims {
		c.KillNodes(n)
		progress("without " + n.Name)
		c.StartNodes(n)
		progress("after the restart of " + n.Name)
	}
}

// awaitReads waits until each running node can read all regions, and returns the revision.
func (c cluster) awaitReads() (revision int64) {
	c.T.Helper()
	for _, n := range c.Running() {
		bounds.Eventually(c.T, "reading from "+n.Name, func(ctx context.Context) error {
			resp, err := c.Client(n).Get(ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly())
			if err == nil {
				revision = resp.Header.Revision
			}
			return err
		})
	}
	return revision
}

// startProgram runs a server until the test ends, with its log beside those of the nodes.
func (c cluster) startProgram(name string, cmd *exec.Cmd) *proc.Program {
	cmd.Env = append(cmd.Env, "HOME="+c.Dir)
	program := tc.Value(proc.StartProgram(cmd, filepath.Join(c.Dir, name+".log")))(c.T)
	c.T.Cleanup(func() { tc.Must(c.T, program.Stop()) })
	return program
}

func prefixSpan(prefix string) tc.Span {
	return tc.Span{Start: prefix, End: clientv3.GetPrefixRangeEnd(prefix)}
}

func prefixed(prefix string, names ...string) (keys []string) {
	for _, name := range names {
		keys = append(keys, prefix+name)
	}
	return keys
}
