package engine

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Pebble upgrades a directory irreversibly, so a change of this number needs a new cluster version.
func TestPebbleFormatIsPinned(t *testing.T) {
	e, err := Open(Options{Dir: "state", FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	if got := e.db.FormatMajorVersion(); got != 24 {
		t.Errorf("Pebble format %d, released builds write 24", got)
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
}
