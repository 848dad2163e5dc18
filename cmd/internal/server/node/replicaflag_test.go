package node

import (
	"testing"

	"braid/cmd/internal/base/config"
	"braid/pd/pdpb"
)

// A member that joins a cluster with three replicas needs no flag, and is in the same state as this restarted one.
func TestOnlyAGivenReplicaFlagIsWarnedOf(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, threeReplicas)
	n := c.nodes[0]
	c.start(n)
	c.eventually("the cluster version is raised", func() bool { return n.n.table().Level == pdpb.LevelMax })
	c.stop(n)
	for _, tc := range []struct {
		args     []string
		warnings int
	}{{nil, 0}, {[]string{"--region-replicas=3"}, 0}, {[]string{"--region-replicas=5"}, 1}} {
		p, err := config.Parse(tc.args, nil)
		if err != nil {
			t.Fatal(err)
		}
		n.cfg.RegionReplicas, n.cfg.RegionReplicasGiven = p.Config.RegionReplicas, p.Config.RegionReplicasGiven
		n.logs.TakeAll()
		c.start(n)
		c.stop(n)
		if got := n.logs.FilterMessageSnippet("ignoring --region-replicas").Len(); got != tc.warnings {
			t.Errorf("with the flags %q: %d warnings, want %d", tc.args, got, tc.warnings)
		}
	}
}
