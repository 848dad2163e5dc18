package wal_test

import (
	"sync/atomic"
	"syscall"
	"testing"

	"braid/raftstore/wal"
	"braid/raftstore/wal/walmem"
)

func TestGrowAndTrim(t *testing.T) {
	const first, entries = 64 << 10, 400
	fs, o := walmem.New(), wal.Options{SegmentBytes: 1 << 20, FirstSegmentBytes: first}
	checkSmall := func(l *wal.Log) {
		t.Helper()
		names, err := fs.List("/wal")
		size := 0
		for _, name := range names {
			size += len(fs.Bytes("/wal/" + name))
		}
		if reported := l.Stats().DiskBytes; err != nil || size > 2*first || reported > 2*first || reported < first {
			t.Fatalf("%d bytes in %v, %d reported: %v", size, names, reported, err)
		}
	}
	l := open(t, fs, o)
	appendWait(l.Group(2), wal.Record{Entries: one(1, 100)})
	checkSmall(l)
	for i := range uint64(entries) {
		appendWait(l.Group(3), wal.Record{Entries: one(i+1, 10<<10)})
	}
	if s := l.Stats(); s.Segments > 10 || s.Rewritten > 1<<20 {
		t.Errorf("segments did not grow: %+v", s)
	}
	l.Group(3).Append(&wal.Record{Truncate: entries - 1})
	if err := l.Trim(t.Context()); err != nil {
		t.Fatal(err)
	}
	checkSmall(l)
	mustClose(t, l)
	l = open(t, fs, o)
	defer mustClose(t, l)
	for _, id := range l.Groups() {
		if m, err := observe(l, id); err != nil || len(m.ents) != 1 || len(l.Groups()) != 2 {
			t.Errorf("group %d has %d entries: %v", id, len(m.ents), err)
		}
	}
}

func TestAwaitSpace(t *testing.T) {
	var full atomic.Bool
	fs := walmem.New()
	l := open(t, fs, wal.Options{SegmentBytes: 64 << 10, FirstSegmentBytes: wal.SegmentBytesMin,
		AwaitSpace: func(int64) bool { full.Store(false); return true }, OnFatal: func(err error) { panic(err) }})
	defer mustClose(t, l)
	fs.Inject(func(op walmem.Op) error {
		if (op.Kind == "create" || op.Kind == "write") && full.Load() {
			return syscall.ENOSPC
		}
		return nil
	})
	for i := range uint64(50) {
		full.Store(true)
		appendWait(l.Group(2), wal.Record{Entries: one(i+1, 5000)})
	}
	if m, err := observe(l, 2); err != nil || len(m.ents) != 50 {
		t.Errorf("%d entries: %v", len(m.ents), err)
	}
}
