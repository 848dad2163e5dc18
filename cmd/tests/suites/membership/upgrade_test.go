package membership

import (
	"slices"
	"testing"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// release returns the binary of a version such as 0.2, or of etcdbin.Previous.
func release(t *testing.T, name string) string {
	return tc.Value(tc.Value(etcdbin.FindRelease(name))(t).Binary())(t)
}

// TestUpgrade upgrades a cluster of the previous release node by node under load, with a crash in each round. It changes
// members and regions while the releases are mixed, and rolls back.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	// Each of seven members lacks some regions, so that requests and watches cross between the releases.
	for mode, size := range map[string]int{multiGroup: 7, singleGroup: 3} {
		t.Run(modeNames[mode], func(t *testing.T) {
			t.Parallel()
			previous, current := release(t, etcdbin.Previous), tc.Braid(t)
			c := newCluster(t, mode)
			c.Bin = previous
			c.bootstrap(size)
			c.enableAuth()
			old := c.writeOldData(mode)
			c.crashInto(current)
			old.check(c)

			l := c.startLoad()
			l.roll("upgrade", c.Nodes[1:size/2+1], current)
			c.split(mode, "c/m")
			l.planned("add a member of the previous release", func() { c.joinAsLearner(c.NewNode()) })
			old.check(c)
			l.roll("upgrade", c.Nodes[size/2+1:], current)
			c.split(mode, "a/m") // the previous release must read what only this one has written
			l.planned("remove a member", func() { c.remove(c.Nodes[0]) })
			old.check(c)
			l.roll("roll back", c.Nodes, previous)
			old.check(c)
			l.verify()
			c.checkPermissions()
		})
	}
}

var modeNames = map[string]string{multiGroup: "multi-group", singleGroup: "single-group"}

// split does nothing to a single group.
func (c *cluster) split(mode, key string) {
	if mode == multiGroup {
		c.Admin("region", "split", key)
	}
}

// use selects the build and the extra flags of a node's next start.
func (c *cluster) use(n *proc.Node, bin string, args ...string) {
	n.Bin, n.Args = bin, slices.Concat(c.Args, args)
}

// crashInto kills all members and restarts the first with another build, which then replays a log that the previous
// build never flushed.
func (c *cluster) crashInto(bin string) {
	tc.Must(c.T, c.Kill())
	c.use(c.Nodes[0], bin)
	c.start(c.Nodes...)
}

// roll restarts nodes one by one with another build. The second one crashes.
func (l *load) roll(name string, nodes []*proc.Node, bin string) {
	c := l.c
	for i, n := range nodes {
		c.use(n, bin)
		if i == 1 {
			l.step(name+" "+n.Name+" after a crash", func() { tc.Must(c.T, n.Kill()); c.start(n) })
		} else {
			l.planned(name+" "+n.Name, func() { c.StopNodes(n); c.start(n) })
		}
	}
}
