package node

import "testing"

// TestFiveSurviveTwo: with default flags, every region of a new five-member cluster survives two failures.
func TestFiveSurviveTwo(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 5, splitAt("b", "c", "d", "e"))
	c.start(c.nodes...)
	n := c.nodes[4]
	for _, d := range n.n.oracle.Regions() {
		if len(d.Voters()) != 5 {
			t.Fatalf("region %v", &d)
		}
	}
	c.stop(c.nodes[0])
	c.stop(c.nodes[1])
	for _, key := range []string{"a", "b", "c", "d", "e"} {
		n.put(key, "v")
	}
}
