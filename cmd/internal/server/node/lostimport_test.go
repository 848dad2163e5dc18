package node

import (
	"os"
	"path/filepath"
	"testing"

	"braid/cmd/internal/backup/etcddir/etcdfixture"
	"braid/cmd/internal/base/disk/datadir"
)

func TestImportedNodeWithoutItsFiles(t *testing.T) {
	t.Parallel()
	dir, _ := etcdfixture.Unpack(t, "3.7")
	c := newCluster(t, 1)
	n := c.nodes[0]
	n.cfg.DataDir = filepath.Join(dir, "killed")
	remove := func(names ...string) {
		for _, name := range names {
			c.noError(os.RemoveAll(filepath.Join(n.cfg.DataDir, name)))
		}
	}
	c.start(n)
	remove("member/imported-by-braid") // as release 0.9 left it
	c.restart(n)
	c.stop(n)

	remove(datadir.IdentityFile, datadir.WALDir)
	n.refusesToStart("were imported before", "on purpose")
	remove(datadir.StateDir, "member/imported-by-braid")
	n.refusesToStart("its state folder is gone")
	remove(datadir.RestoredFile)
	c.start(n)
}
