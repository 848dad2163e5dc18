package raftmem

import (
	"math"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3/raftpb"

	"braid/raftstore"
	"braid/raftstore/wal"
	"braid/raftstore/wal/walmem"
)

func openWAL(t *testing.T) *wal.Log {
	log, err := wal.Open("/wal", wal.Options{FS: walmem.New(), SegmentBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := log.Close(); err != nil {
			t.Error(err)
		}
	})
	return log
}

func sizedEntry(index uint64, bytes int) []*raftpb.Entry {
	return []*raftpb.Entry{{Index: new(index), Term: new(uint64(1)), Data: make([]byte, bytes)}}
}

func TestTailMatchesWAL(t *testing.T) {
	stored, model := openWAL(t).Group(2), NewLog()
	for _, log := range []raftstore.LogStore{stored, model} {
		for i, kilobytes := range []int{1, 1, 3, 0, 2, 1, 5, 1} {
			log.Append(&wal.Record{Entries: sizedEntry(uint64(i+1), 1000*kilobytes)})
		}
		log.Append(&wal.Record{Truncate: 2})
	}
	for last := range uint64(11) {
		for _, entries := range []uint64{0, 1, 3, 100} {
			// The logs count a few bytes of overhead differently, so no limit is close to a sum of sizes.
			for _, bytes := range []uint64{0, 500, 1500, 3500, 6500, 9500, math.MaxUint64} {
				if got, want := model.TailWithin(last, entries, bytes), stored.TailWithin(last, entries, bytes); got != want {
					t.Errorf("TailWithin(%d, %d, %d) = %d, the WAL says %d", last, entries, bytes, got, want)
				}
			}
		}
	}
}

func TestKickWritesDeferredRecordsOfAllGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, disk := openWAL(t), NewDisk()
		for _, c := range []struct {
			kicked raftstore.LogStore
			groups []raftstore.LogStore
		}{
			{log.Group(2), []raftstore.LogStore{log.Group(2), log.Group(3)}},
			{disk.Log(2), []raftstore.LogStore{disk.Log(2), disk.Log(3)}},
		} {
			var done atomic.Int32
			for _, g := range c.groups {
				g.Append(&wal.Record{Entries: sizedEntry(1, 10), Deferred: true, Done: func() { done.Add(1) }})
			}
			synctest.Wait()
			if n := done.Load(); n != 0 {
				t.Errorf("%T wrote %d deferred records before Kick", c.kicked, n)
			}
			c.kicked.Kick()
			synctest.Wait()
			if n := done.Load(); n != 2 {
				t.Errorf("%T wrote %d of 2 deferred records after Kick", c.kicked, n)
			}
		}
	})
}

func TestDiskPriority(t *testing.T) {
	for _, shared := range []bool{false, true} {
		disk := NewDisk()
		disk.SetPriority(1)
		disk.SharedFsync(shared)
		disk.Log(2).Append(&wal.Record{Entries: sizedEntry(1, 0)})
		disk.Log(1).Append(&wal.Record{Entries: sizedEntry(1, 0)})
		disk.Flush(1)
		if overtook := disk.Log(1).DurableIndex() == 1; overtook == shared {
			t.Errorf("with shared fsync %v, the later record with priority was written first: %v", shared, overtook)
		}
	}
}
