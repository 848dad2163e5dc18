package membership

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"testing"

	"braid/cmd/tests/proc"
)

var version2Bin = flag.String("version2-bin", "", "absolute path of a braid that supports only cluster version 2, such as commit 8c7b2a1")

// TestUpgradeFromVersion2 takes a cluster under load through all three builds.
func TestUpgradeFromVersion2(t *testing.T) {
	if *version2Bin == "" {
		t.Skip("needs -version2-bin")
	}
	for name, mode := range map[string]string{"multi-group": multiGroup, "single-group": singleGroup} {
		t.Run(name, func(t *testing.T) {
			previous, current := *version2Bin, binary(t, braidBin)
			c := newCluster(t, mode)
			c.bin = binary(t, releases(t)[0].Binary)
			c.bootstrap(3)
			c.bin = current
			c.enableAuth()
			old := c.writeOldData(func(string) {})
			l := c.startLoad()
			roll := func(name string, version int, nodes []*proc.Node, bin string, args ...string) {
				for i, n := range nodes {
					l.step(name+" "+n.Name, func() {
						if i == 1 {
							must(t, n.Kill())
						} else {
							must(t, n.Term(bounded(t)))
						}
						n.Bin, n.Args = bin, slices.Concat(c.args, args)
						c.start(n)
					})
				}
				old.check(c)
				if version == 1 {
					return // the first release cannot report it
				}
				eventually(t, name, func(context.Context) error {
					if v := c.stores().ClusterVersion; v != version {
						return fmt.Errorf("cluster version %d, want %d", v, version)
					}
					return nil
				})
			}
			roll("mix two builds", 1, c.voters[:1], current)
			roll("mix three builds", 1, c.voters[1:2], previous)
			roll("replace the first release", 2, c.voters[2:], previous)
			l.step("add a member of the new build", func() { c.joinAsLearner(c.newNode()) })
			roll("upgrade and hold", 2, c.voters, current, holdVersion)
			l.step("remove a member while held", func() { c.remove(c.voters[0]) })
			roll("roll back", 2, c.voters, previous)
			roll("upgrade", 2, c.voters[:2], current)
			roll("upgrade", newestVersion, c.voters[2:], current)

			l.step("refuse a late rollback", func() {
				n := c.voters[0]
				must(t, n.Term(bounded(t)))
				n.Bin = previous
				refusesToStart(t, n, fmt.Sprint("layout version ", newestVersion))
				n.Bin = current
				c.start(n)
			})
			l.step("refuse a member of the old build", func() {
				n := c.newNode()
				c.add(n)
				n.Bin = previous
				refusesToStart(t, n, fmt.Sprint("cluster version ", newestVersion))
				n.Bin = current
				c.start(n)
				c.setVoters(append(c.voters, n))
			})
			old.check(c)
			l.verify()
		})
	}
}
