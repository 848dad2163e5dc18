package membership

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"testing"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var version2Bin = flag.String("version2-bin", "", "absolute path of a braid that supports only cluster version 2, such as commit 8c7b2a1")

// TestUpgradeFromVersion2 takes a cluster under load through all three builds.
func TestUpgradeFromVersion2(t *testing.T) {
	if *version2Bin == "" {
		t.Skip("needs -version2-bin")
	}
	for name, mode := range map[string]string{"multi-group": multiGroup, "single-group": singleGroup} {
		t.Run(name, func(t *testing.T) {
			previous, current := *version2Bin, tc.Braid(t)
			c := newCluster(t, mode)
			c.Bin = tc.Value(tc.Value(etcdbin.Releases())(t)[0].Binary())(t)
			c.bootstrap(3)
			c.Bin = current
			c.enableAuth()
			old := c.writeOldData(func(string) {})
			l := c.startLoad()
			roll := func(name string, version int, nodes []*proc.Node, bin string, args ...string) {
				for i, n := range nodes {
					l.step(name+" "+n.Name, func() {
						if i == 1 {
							tc.Must(t, n.Kill())
						} else {
							c.StopNodes(n)
						}
						n.Bin, n.Args = bin, slices.Concat(c.Args, args)
						c.start(n)
					})
				}
				old.check(c)
				if version == 1 {
					return // the first release cannot report it
				}
				bounds.Eventually(t, name, func(context.Context) error {
					if v := c.Stores().ClusterVersion; v != version {
						return fmt.Errorf("cluster version %d, want %d", v, version)
					}
					return nil
				})
			}
			roll("mix two builds", 1, c.Nodes[:1], current)
			roll("mix three builds", 1, c.Nodes[1:2], previous)
			roll("replace the first release", 2, c.Nodes[2:], previous)
			l.step("add a member of the new build", func() { c.joinAsLearner(c.NewNode()) })
			roll("upgrade and hold", 2, c.Nodes, current, holdVersion)
			l.step("remove a member while held", func() { c.remove(c.Nodes[0]) })
			roll("roll back", 2, c.Nodes, previous)
			roll("upgrade", 2, c.Nodes[:2], current)
			roll("upgrade", newestVersion, c.Nodes[2:], current)

			l.step("refuse a late rollback", func() {
				n := c.Nodes[0]
				c.StopNodes(n)
				n.Bin = previous
				refusesToStart(t, n, fmt.Sprint("layout version ", newestVersion))
				n.Bin = current
				c.start(n)
			})
			l.step("refuse a member of the old build", func() {
				n := c.NewNode()
				c.add(n)
				n.Bin = previous
				refusesToStart(t, n, fmt.Sprint("cluster version ", newestVersion))
				n.Bin = current
				c.start(n)
				c.setVoters(append(c.Nodes, n))
			})
			old.check(c)
			l.verify()
		})
	}
}
