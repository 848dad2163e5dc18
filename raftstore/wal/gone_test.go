package wal

import (
	"os"
	"path/filepath"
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

func TestIdleLogFindsDeletion(t *testing.T) {
	t.Run("old segment", func(t *testing.T) {
		t.Parallel()
		d := openDiskLog(t, NoSync(nil))
		for range 3 {
			d.acknowledges(SegmentBytesMin/2, 0)
		}
		d.must(os.Remove(d.path(segmentName(d.Stats().Oldest))))
		<-d.wrote
		if d.Gone() == nil || d.acknowledges(1, 0) {
			t.Error("the log goes on")
		}
	})
	t.Run("watched directory", func(t *testing.T) {
		t.Parallel()
		d, dir := openDiskLog(t, NoSync(nil)), t.TempDir()
		d.must(d.WatchDir(dir))
		d.must(os.Remove(dir))
		<-d.wrote
		if d.Gone() == nil || d.acknowledges(1, 0) {
			t.Error("the log goes on")
		}
	})
}

func TestNamedLogIsNotGone(t *testing.T) {
	d, dir := openDiskLog(t, NoSync(nil)), t.TempDir()
	d.must(d.WatchDir(dir))
	for range 50 { // segments are recycled and removed
		d.acknowledges(SegmentBytesMin/2, d.last)
		d.must(d.checkLinks())
	}
	d.must(d.Trim(t.Context()))
	d.must(os.Rename(d.dir, d.dir+".moved"))
	d.must(os.Rename(dir, dir+".moved"))
	d.must(d.checkLinks())
	d.must(os.Rename(d.dir+".moved", d.dir))
	if d.Gone() != nil {
		t.Error(d.Gone())
	}
}

// Some FUSE and SMB file systems report no links for any file.
func TestUncountedLinksProveNothing(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "f"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := os.Remove(f.Name()); err != nil {
		t.Fatal(err)
	}
	if deleted, err := newOSFile(f).Unlinked(); deleted || err != nil {
		t.Errorf("a file that never had a link counts as deleted: %v, %v", deleted, err)
	}
}
