package wal_test

import (
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"braid/raftstore/wal"
	"braid/raftstore/wal/walmem"
)

// Power fails during each write in turn and destroys the physical sectors that the write touches.
// The log begins as an older build left it, ending inside a sector, and is reopened after kills.
func TestTornPhysicalSector(t *testing.T) {
	const sector = 4096
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	f, err := wal.OS.Create(filepath.Join(t.TempDir(), "f"))
	must(err)
	unit := f.WriteUnit()
	must(f.Close())

	o := wal.Options{SegmentBytes: 64 << 10}
	var acked atomic.Uint64
	run := func(fs *walmem.FS) *walmem.FS {
		l := open(t, fs, o)
		for range 25 {
			appendWait(l.Group(2), wal.Record{Entries: []*raftpb.Entry{entry(acked.Load()+1, 1, "value")}})
			acked.Add(1)
		}
		killed := fs.Crash(nil, walmem.KeepAll)
		must(l.Close())
		return killed
	}
	type crash struct {
		fs    *walmem.FS
		op    walmem.Op
		acked uint64
	}
	var mu sync.Mutex
	var crashes []crash
	next := run(walmem.New())
	for range 2 {
		fs := next
		fs.Unit = unit
		fs.Inject(func(op walmem.Op) error {
			if op.Kind == "write" {
				mu.Lock()
				defer mu.Unlock()
				n := acked.Load()
				crashes = append(crashes, crash{fs.Crash(nil, walmem.KeepAll), op, n})
			}
			return nil
		})
		next = run(fs)
	}
	for _, c := range crashes {
		for off := c.op.Off / sector * sector; off < c.op.Off+int64(c.op.Len) || off%sector != 0; off += 16 {
			must(c.fs.Corrupt(c.op.Name, off, 0xff))
		}
		l := open(t, c.fs, o)
		if got := l.Group(2).LastIndex(); got < c.acked {
			t.Errorf("torn %+v: %d of %d acknowledged entries remain", c.op, got, c.acked)
		}
		must(l.Close())
	}
}
