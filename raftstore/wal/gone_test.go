package wal

import (
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// diskLog is a log in real files, with one group.
type diskLog struct {
	*Log
	t    *testing.T
	last uint64
}

func openDiskLog(t *testing.T, fs FS) *diskLog {
	l, err := Open(filepath.Join(t.TempDir(), "wal"), Options{
		FS: fs, SegmentBytes: SegmentBytesMin, OnFatal: func(err error) { t.Errorf("fatal: %v", err) },
	})
	d := &diskLog{Log: l, t: t}
	d.must(err)
	t.Cleanup(func() { d.must(l.Close()) })
	return d
}

func (d *diskLog) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

// acknowledges appends an entry, and waits until it is acknowledged or the writer has ended.
func (d *diskLog) acknowledges(bytes int, truncate uint64) bool {
	d.last++
	done := make(chan struct{})
	entry := &raftpb.Entry{Index: new(d.last), Term: new(uint64(1)), Data: make([]byte, bytes)}
	d.Group(1).Append(&Record{Entries: []*raftpb.Entry{entry}, Truncate: truncate, Done: func() { close(done) }})
	select {
	case <-done:
		return true
	case <-d.wrote:
		return false
	}
}

func TestDeletedLogAcknowledgesNothing(t *testing.T) {
	for name, fs := range map[string]FS{"synced": OS, "unsynced": NoSync(nil)} {
		for _, bytes := range []int{1, SegmentBytesMin} { // the larger entry needs a new segment
			d := openDiskLog(t, fs)
			d.acknowledges(1, 0)
			for os.RemoveAll(d.dir) != nil { // the log may be adding its next segment
			}
			if d.acknowledges(bytes, 0) || d.Gone() == nil || d.Group(1).DurableIndex() != 1 {
				t.Errorf("%s, %d bytes: gone: %v, durable through %d", name, bytes, d.Gone(), d.Group(1).DurableIndex())
			}
			if entries, err := d.Group(1).Entries(1, 2, 1<<20); len(entries) != 1 {
				t.Errorf("%s: the log cannot be read: %v", name, err)
			}
		}
	}
}

func TestOldSegmentIsMissed(t *testing.T) {
	d := openDiskLog(t, NoSync(nil))
	for range 3 {
		d.acknowledges(SegmentBytesMin/2, 0)
	}
	oldest := d.path(segmentName(d.Stats().Oldest))
	d.must(os.Remove(oldest))
	if path, err := d.FindMissing(); path != oldest || err != nil {
		t.Fatalf("found %q: %v", path, err)
	}
	d.SetGone(oldest)
	if d.Gone() == nil || d.acknowledges(1, 0) {
		t.Error("the log goes on")
	}
}

// A restore by rsync replaces each file with an older one of the same name.
func TestReplacedHeadAcknowledgesNothing(t *testing.T) {
	d := openDiskLog(t, OS)
	d.acknowledges(1, 0)
	head := d.path(segmentName(d.Stats().Head))
	content, err := os.ReadFile(head)
	d.must(err)
	d.must(os.WriteFile(head+".copy", content, 0o600))
	d.must(os.Rename(head+".copy", head))
	if d.acknowledges(1, 0) || d.Gone() == nil {
		t.Error("the log goes on")
	}
}

// unsteadyFS reports a new inode number or an error each time, as FUSE and network file systems may.
type unsteadyFS struct {
	FS
	calls atomic.Uint64
}

func (f *unsteadyFS) Inode(name string) (uint64, error) {
	_, err := f.FS.Inode(name)
	calls := f.calls.Add(1)
	if calls%3 == 0 {
		err = syscall.ESTALE
	}
	return calls, err
}

func TestIntactLogIsNotGone(t *testing.T) {
	for name, fs := range map[string]FS{"steady": NoSync(nil), "unsteady": &unsteadyFS{FS: OS}} {
		d := openDiskLog(t, fs)
		for range 50 { // segments are recycled and removed
			if !d.acknowledges(SegmentBytesMin/2, d.last) {
				t.Fatalf("%s: %v", name, d.Err())
			}
			if path, err := d.FindMissing(); path != "" || err != nil && !errors.Is(err, syscall.ESTALE) {
				t.Fatalf("%s: found %q: %v", name, path, err)
			}
		}
	}
}
