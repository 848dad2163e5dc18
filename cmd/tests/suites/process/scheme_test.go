package process

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

func TestRestoreWithAnotherSchemeIsNamed(t *testing.T) {
	t.Parallel()
	const warning = "peer URL and its listener differ in scheme"
	source := braidCluster(t, 1).StartAll()
	snapshot := filepath.Join(source.Dir, "snapshot.db")
	etcdctl(t, source.Nodes[0], "snapshot", "save", snapshot)
	if strings.Contains(source.Nodes[0].LogTail(), warning) {
		t.Error("a member with one scheme warns")
	}

	c := braidCluster(t, 3)
	n := c.Nodes[0]
	bounds.Run(t, c.Bin, "restore", snapshot, "--data-dir="+n.DataDir(), "--name="+n.Name, "--initial-cluster="+n.InitialCluster).Succeeds()
	n.Args = append(n.Args, "--peer-auto-tls", "--listen-peer-urls=https://"+n.Peer, "--initial-advertise-peer-urls=https://"+n.Peer)
	tc.Must(t, n.Launch())
	bounds.Eventually(t, "the warning", func(context.Context) error {
		tc.Must(t, n.CheckRunning())
		if log := n.LogTail(); !strings.Contains(log, warning) || !strings.Contains(log, "restore every member again") {
			return errors.New(log)
		}
		return nil
	})
}
