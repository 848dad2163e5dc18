package restore

import (
	"os"
	"testing"

	"braid/cmd/internal/backup/etcddir/etcdfixture"
)

func TestImportIsNotRepeatedByAccident(t *testing.T) {
	dir, want := etcdfixture.Unpack(t, "3.7")
	im := importOf(dir, "killed")
	refusesAfterLoss := func() {
		t.Helper()
		check(t, discard(im.Dir.Data))
		checkRefusal(t, im, "on purpose, delete "+im.notePath())
	}
	checkImport(t, im, want, 0)
	refusesAfterLoss()

	check(t, os.Remove(im.notePath()))
	checkImport(t, im, want, 0)

	// Release 0.9 imported without a note. The next start adds it.
	check(t, os.Remove(im.notePath()))
	check(t, im.Run(t.Context()))
	refusesAfterLoss()

	addRecord(t, im.Dir.Database(), "other", []byte("k"), []byte("v")) // etcd has run
	check(t, im.Run(t.Context()))
	checkFixture(t, im.Dir.Data, want, 0)
	refusesAfterLoss()
}
