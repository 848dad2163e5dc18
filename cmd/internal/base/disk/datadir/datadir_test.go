package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestLock(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new", "data")
	first, err := Lock(dir)
	must(t, err)
	if _, err := Lock(dir); !errors.Is(err, wal.ErrInUse) {
		t.Errorf("second lock: %v", err)
	}
	must(t, CheckUnused(dir))
	must(t, first.Close())

	// An older release holds only the log's lock.
	log, err := wal.Open(filepath.Join(dir, WALDir), wal.Options{SegmentBytes: 1 << 20, OnFatal: func(err error) { t.Error(err) }})
	must(t, err)
	if _, err := Lock(dir); !errors.Is(err, wal.ErrInUse) {
		t.Errorf("lock with an open log: %v", err)
	}
	must(t, log.Close())
	last, err := Lock(dir)
	must(t, err)
	must(t, last.Close())
}

// A member whose data was deleted still makes this folder for a snapshot. Its next start must find the data missing.
func TestEmptySnapshotFolderIsNoData(t *testing.T) {
	dir := t.TempDir()
	snapshots := filepath.Join(dir, "snapshots")
	must(t, os.Mkdir(snapshots, 0o700))
	must(t, CheckUnused(dir))
	must(t, os.WriteFile(filepath.Join(snapshots, "mine.db"), nil, 0o600))
	if CheckUnused(dir) == nil {
		t.Error("a first start would delete a file in that folder")
	}
}

func TestRestrict(t *testing.T) {
	dir := t.TempDir()
	state := filepath.Join(dir, StateDir)
	table := filepath.Join(state, "000005.sst")
	must(t, errors.Join(os.Mkdir(state, 0o700), os.WriteFile(table, nil, 0o600), os.Chmod(table, 0o644), os.Chmod(state, 0o755), os.Chmod(dir, 0o755)))
	core, logs := observer.New(zap.WarnLevel)
	Restrict(dir, zap.New(core))
	Restrict(dir, zap.New(core))
	for path, want := range map[string]os.FileMode{dir: 0o700, state: 0o700, table: 0o600} {
		info, err := os.Stat(path)
		must(t, err)
		if got := info.Mode().Perm(); got != want {
			t.Errorf("%s has mode %v, want %v", path, got, want)
		}
	}
	if logs.Len() != 1 || logs.All()[0].Message != "check file permission" {
		t.Errorf("want etcd's warning once, got %v", logs.All())
	}
}

func TestIdentityRoundTrip(t *testing.T) {
	dir := t.TempDir()
	want := Identity{
		Format: 2, StoreID: 1<<64 - 1, Started: map[raftid.StoreID]Run{1<<64 - 2: {3, 1<<64 - 3}},
		Table: &pdpb.Cluster{Version: 7, Level: 2, Removed: []raftid.StoreID{4}},
	}
	for i := range uint64(runsMax + 5) {
		want.CountStart(i)
	}
	must(t, WriteIdentity(dir, want))
	got, err := ReadIdentity(dir)
	must(t, err)
	if got.StoreID != want.StoreID || got.Started[1<<64-2] != want.Started[1<<64-2] || got.Table.String() != want.Table.String() ||
		len(got.Runs) != runsMax || got.Runs[runsMax-1] != (Run{runsMax + 5, runsMax + 4}) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
