package raftstore

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
	"braid/raftstore/wal"
)

func TestSnapshotLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStore(StoreConfig{SnapshotRate: 1 << 20})
		defer s.Close()
		ctx, cancel := context.WithCancel(t.Context())
		region, pd := &replica{ctx: ctx}, &replica{ctx: ctx, urgent: true}
		for i, want := range []error{nil, nil, errBusy} {
			if _, err := s.admitSnapshot(region); err != want {
				t.Errorf("snapshot %d: %v, want %v", i, err, want)
			}
		}
		if _, err := s.admitSnapshot(pd); err != nil {
			t.Errorf("pd's snapshot: %v", err)
		}
		data := make([]byte, 2<<20+snapshotBurstBytes)
		for r, want := range map[*replica]time.Duration{region: 2 * time.Second, pd: 0} {
			var got bytes.Buffer
			began := time.Now()
			if _, err := r.throttle(&got, s.outRate).Write(data); err != nil || got.Len() != len(data) || time.Since(began) != want {
				t.Errorf("wrote %d bytes in %v: %v; want %d in %v", got.Len(), time.Since(began), err, len(data), want)
			}
		}
		cancel()
		if _, err := pd.throttle(new(bytes.Buffer), s.outRate).Write(data); err == nil {
			t.Error("a removed replica continues its snapshot")
		}
	})
}

func TestRetentionInBytes(t *testing.T) {
	log, err := wal.Open(t.TempDir(), wal.Options{SegmentBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	rec := new(wal.Record)
	for i := range uint64(10) {
		rec.Entries = append(rec.Entries, &raftpb.Entry{Index: new(i + 1), Term: new(uint64(1)), Data: []byte(strings.Repeat("x", 10_000))})
	}
	log.Group(2).Append(rec)
	s := new(Store)
	s.groups.byID = map[raftid.GroupID]*replica{}
	g := &Group{log: log.Group(2), committed: 10, handed: 10, cfg: GroupConfig{KeepEntries: 8, KeepBytes: s.retentionShare}}
	for _, c := range []struct{ groups, first uint64 }{{1, 3}, {4000, 8}, {20_000, 11}} {
		for id := range c.groups {
			s.groups.byID[raftid.GroupID(id)] = nil
		}
		if g.Truncate(10); g.FirstIndex() != c.first {
			t.Errorf("with %d groups the log starts at %d, want %d", c.groups, g.FirstIndex(), c.first)
		}
	}
}
