package engine

import (
	"errors"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func fullDisk() vfs.FS {
	return errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, ".sst") {
			return syscall.ENOSPC
		}
		return nil
	}))
}

// On a full disk an offline tool gets an error; it neither panics nor waits in a write stall.
func TestReturnFailures(t *testing.T) {
	e, err := Open(Options{Dir: "db", FS: fullDisk(), MemTableBytes: 64 << 10, ReturnFailures: true})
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

// Each flush request queues a memtable, so requests after a failure would end in Pebble's write stall.
func TestFlushAfterFailure(t *testing.T) {
	for _, offline := range []bool{true, false} {
		e, err := Open(Options{Dir: "db", FS: fullDisk(), MemTableBytes: 64 << 10, ReturnFailures: offline, OnFatal: func(error) {}})
		if err != nil {
			t.Fatal(err)
		}
		b := e.NewBatch()
		if err := errors.Join(b.SetPosition(1, []byte{1}), b.Commit(), b.Close()); err != nil {
			t.Fatal(err)
		}
		for range 2 * memTablesMax {
			if err := e.Flush(); !errors.Is(err, syscall.ENOSPC) {
				t.Errorf("flush: %v", err)
			}
		}
		if err := e.prepareIngest(); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("ingest: %v", err)
		}
		if err := e.Close(); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("close: %v", err)
		}
	}
}
