package engine

import (
	"bytes"
	"errors"
	"runtime/debug"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

// valueBlockFaults spoils the next read of a table's value block with fault, if that is set.
type valueBlockFaults struct {
	vfs.FS
	fault *atomic.Pointer[func(data []byte) error]
}

func (fs valueBlockFaults) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	return valueBlockFile{f, fs}, nil
}

type valueBlockFile struct {
	vfs.File
	fs valueBlockFaults
}

func (f valueBlockFile) ReadAt(p []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(p, offset)
	if err == nil && bytes.Contains(debug.Stack(), []byte("sstable/valblk")) {
		if fault := f.fs.fault.Swap(nil); fault != nil {
			err = (*fault)(p)
		}
	}
	return n, err
}

// The older version of the last key is in a value block.
func TestFailedReadInCompactionLosesNoValue(t *testing.T) {
	for name, tt := range map[string]struct {
		fault func([]byte) error
		fails bool
	}{
		"healthy":  {func([]byte) error { return nil }, false},
		"EIO":      {func([]byte) error { return syscall.EIO }, true},
		"checksum": {func(data []byte) error { data[0] ^= 1; return nil }, true},
	} {
		t.Run(name, func(t *testing.T) {
			fs := valueBlockFaults{vfs.NewMem(), new(atomic.Pointer[func([]byte) error])}
			o := Options{Dir: "db", FS: fs, ReturnFailures: true}
			e, err := Open(o)
			succeeds(t, err)
			put := func(key string, rev mvcc.Revision, version int64) mvcc.Version {
				return mvcc.Version{Key: []byte(key), Mod: rev, Create: rev + 1 - mvcc.Revision(version), Version: version, Value: []byte("value")}
			}
			commitVersions(t, e, put("m", 2, 1))
			succeeds(t, e.Flush())
			commitVersions(t, e, put("a", 3, 1), put("z", 4, 1), put("z", 5, 2))
			succeeds(t, e.Flush())

			fs.fault.Store(&tt.fault)
			err = errors.Join(e.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false), e.Close())
			if fs.fault.Load() != nil {
				t.Fatal("the compaction read no value block")
			}
			if (err != nil) != tt.fails {
				t.Errorf("the compaction ended with %v", err)
			}

			e, err = Open(o)
			succeeds(t, err)
			if v, _, err := e.Get([]byte("z"), 4); err != nil || string(v.Value) != "value" {
				t.Errorf("the older version has the value %q, %v", v.Value, err)
			}
			succeeds(t, e.Close())
		})
	}
}
