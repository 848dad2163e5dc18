package pitr

import (
	"context"
	"errors"
	"strings"
	"testing"

	"braid/cmd/tests/etcdbin"
	tc "braid/cmd/tests/testcluster"
)

// replicas waits until a new cluster has stored its number of replicas per region.
func (c *cluster) replicas() (n int) {
	c.T.Helper()
	bounds.Eventually(c.T, "the number of replicas", func(context.Context) error {
		n = c.Stores().RegionReplicas
		if n == 0 {
			return errors.New("it is not stored yet")
		}
		return nil
	})
	return n
}

func TestNumberOfReplicasReturns(t *testing.T) {
	source, oneOff, continuous, old := newBraid(t, 1, "--region-replicas=7").start(), newRepository(t), newRepository(t), newRepository(t)
	source.replicas()
	continuous.backup(source).await(source.put("k", "v")).stop()
	oneOff.run("backup", "--endpoints", source.Endpoints()[0])
	snapshot := source.snapshot()
	old.bin = tc.Value(tc.Value(etcdbin.FindRelease("0.9"))(t).Binary())(t)
	old.run("backup", "--endpoints", source.Endpoints()[0])
	old.bin = ""

	source.stop()
	dir, recovered := "--data-dir="+source.Nodes[0].DataDir(), newRepository(t)
	bounds.Run(t, source.Bin, "recover", dir, "--to-backup", recovered.location).Succeeds()
	bounds.Run(t, source.Bin, "recover", dir, "--yes").Succeeds()
	source.Nodes[0].Args = nil
	if got := source.start().replicas(); got != 7 {
		t.Errorf("the recovered cluster has %d replicas", got)
	}
	source.wipe()

	for name, tt := range map[string]struct {
		from          *repository
		restore, node []string
		want          int
		output        string
	}{
		"backup":             {oneOff, nil, nil, 7, "will have 7 replicas"},
		"repository":         {continuous, nil, nil, 7, "will have 7 replicas"},
		"snapshot":           {snapshot, nil, nil, 7, "will have 7 replicas"},
		"recovery's backup":  {recovered, nil, nil, 7, "will have 7 replicas"},
		"the restore's flag": {oneOff, []string{"--region-replicas=3"}, nil, 3, "will have 3 replicas"},
		"the node's flag":    {oneOff, nil, []string{"--region-replicas=5"}, 5, "unless the nodes start with"},
		"older backup":       {old, nil, nil, 5, "assuming 5"},
	} {
		c := newBraid(t, 1, tt.node...)
		out := tt.from.run("restore", append(tt.restore, "--data-dir", c.Nodes[0].DataDir())...)
		if got := c.start().replicas(); got != tt.want || !strings.Contains(out, tt.output) {
			t.Errorf("%s: %d replicas, want %d; the restore printed %q", name, got, tt.want, out)
		}
		c.wipe()
	}
}
