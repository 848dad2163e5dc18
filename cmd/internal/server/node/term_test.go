package node

import (
	"path/filepath"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/backup/etcddir/etcdfixture"
	"braid/cmd/internal/base/config"
)

// Patroni rejects every response whose term is below one that it has seen with the same cluster id.

func termOf(t *testing.T, c *clientv3.Client) uint64 {
	t.Helper()
	return mustDo[*clientv3.GetResponse](t)(c.Get(within(t), "a")).Header.RaftTerm
}

func TestTermRisesAcrossOfflineRecovery(t *testing.T) {
	skipIfShort(t)
	shapes(t, 2, func(t *testing.T, c *testCluster) {
		n := c.nodes[0]
		n.put("a", "1")
		c.restart(c.nodes...) // for another election
		before := termOf(t, n.client())
		c.stop(c.nodes...)

		n.cfg.ForceNewCluster, n.cfg.SplitKeys = true, nil
		c.start(n)
		recovered := termOf(t, n.client())
		c.restart(n)
		if restarted := termOf(t, n.client()); recovered <= before || restarted <= recovered {
			t.Errorf("the term was %d, then %d after the recovery and %d after a restart", before, recovered, restarted)
		}
	})
}

func TestTermRisesAcrossImport(t *testing.T) {
	skipIfShort(t)
	for name, single := range map[string]bool{"multi-group": false, "single-group": true} {
		t.Run(name, func(t *testing.T) {
			dir, last := etcdfixture.Unpack(t, "3.7")
			c := newCluster(t, 1, func(c *config.Config) { c.DataDir, c.SingleGroup = filepath.Join(dir, "killed"), single })
			c.start(c.nodes...)
			if term := termOf(t, c.nodes[0].clientOf("root")); term <= last.Header.RaftTerm {
				t.Errorf("term %d after etcd's %d", term, last.Header.RaftTerm)
			}
		})
	}
}
