package membership

import (
	"fmt"
	"slices"
	"testing"
)

func TestReplacementServesBeforeAnotherStarts(t *testing.T) {
	t.Parallel()
	for _, size := range []int{5, 6} { // the regions have five replicas, so six members give the planner a choice
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, multiGroup).bootstrap(size)
			c.awaitReplicas(5)
			early, late := c.Nodes[1], c.Nodes[2]
			c.killAndAwait(early, late)
			c.Nodes = slices.Concat(c.Nodes[:1], c.Nodes[3:])
			c.Admin("store", "replace", late.Name, "--no-wait")
			waiting := c.Braid("store", "replace", early.Name).AwaitOutput("--join")
			early.InitialCluster, early.Args = "", append(early.Args, "--join="+c.Nodes[0].ClientURL())
			c.start(early)
			waiting.Succeeds(": voter, [1-4] region replica")
		})
	}
}
