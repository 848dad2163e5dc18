package node

import (
	"strconv"
	"testing"

	dto "github.com/prometheus/client_model/go"

	"braid/pd/early"
)

// Writes on three nodes take one round, and survive a restart.
func TestEarlyCuts(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, splitAt("m"))
	c.start(c.nodes...)
	kept := func(n *testNode) float64 {
		var m dto.Metric
		if err := n.n.metrics.earlyCuts.WithLabelValues(early.Kept.String()).Write(&m); err != nil {
			t.Fatal(err)
		}
		return m.GetCounter().GetValue()
	}
	writes := 0
	c.eventually("early cuts to be kept", func() bool {
		writes++
		c.nodes[writes%3].put("a", strconv.Itoa(writes))
		if got := c.nodes[(writes+1)%3].get("a"); got != strconv.Itoa(writes) {
			t.Fatalf("read %s after write %d", got, writes)
		}
		return kept(c.nodes[0])+kept(c.nodes[1])+kept(c.nodes[2]) >= 10
	})
	revision := c.nodes[0].put("z", "last")
	c.restart(c.nodes...)
	if got, next := c.nodes[1].get("z"), c.nodes[2].put("a", "next"); got != "last" || next != revision+1 {
		t.Errorf("after the restart: %q, and revision %d follows %d", got, next, revision)
	}
}
