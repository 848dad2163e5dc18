package engine

import (
	"errors"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// On a full disk an offline tool gets an error; it neither panics nor waits in a write stall.
func TestReturnFailures(t *testing.T) {
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, ".sst") {
			return syscall.ENOSPC
		}
		return nil
	}))
	e, err := Open(Options{Dir: "db", FS: fs, MemTableBytes: 64 << 10, ReturnFailures: true})
	if err != nil {
		t.Fatal(err)
	}
	for i := uint64(0); i < 1000 && err == nil; i++ {
		b := e.NewBatch()
		err = errors.Join(b.SetPosition(i, make([]byte, 8<<10)), b.Commit(), b.Close())
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("commit: %v", err)
	}
	if err := e.Close(); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("close: %v", err)
	}
}
