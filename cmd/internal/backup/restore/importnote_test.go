package restore

import (
	"os"
	"path/filepath"
	"testing"

	"braid/cmd/internal/backup/etcddir/etcdfixture"
	"braid/cmd/internal/base/disk/datadir"
)

func TestImportIsNotRepeatedByAccident(t *testing.T) {
	dir, want := etcdfixture.Unpack(t, "3.7")
	im := importOf(dir, "killed")
	identity := filepath.Join(im.Dir.Data, datadir.IdentityFile)
	importAndLose := func() {
		t.Helper()
		check(t, im.Run(t.Context()))
		check(t, im.Run(t.Context())) // the first start ended early
		check(t, os.WriteFile(identity, nil, 0o600))
		NoteImport(im.Dir.Data, checkFixture(t, im.Dir.Data, want, 0), im.Logger)
		check(t, im.Run(t.Context()))

		check(t, os.Remove(identity))
		checkRefusal(t, im, "were imported before")
		check(t, discard(im.Dir.Data))
		checkRefusal(t, im, "delete "+notePath(im.Dir))
	}
	importAndLose()
	check(t, os.Remove(notePath(im.Dir)))
	importAndLose()
	addRecord(t, im.Dir.Database(), "other", []byte("k"), []byte("v")) // etcd has run
	importAndLose()
}
