package engine

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

// backupVersions are in key order, with revisions in random order.
func backupVersions(n int) (versions []mvcc.Version) {
	for i, r := range rand.New(rand.NewPCG(1, 2)).Perm(n) {
		rev := mvcc.Revision(r + 2)
		versions = append(versions, mvcc.Version{Key: fmt.Appendf(nil, "/files/%08d", i), Value: []byte("v"), Create: rev, Mod: rev, Version: 1, Lease: int64(i % 2)})
	}
	return versions
}

func putInBatches(t *testing.T, newBatch func() mvcc.Batch, versions []mvcc.Version) {
	for len(versions) > 0 {
		b, n := newBatch(), min(len(versions), 500)
		for i := range n {
			succeeds(t, b.Put(&versions[i]))
		}
		succeed(t, b.Commit(), b.Close())
		versions = versions[n:]
	}
}

func openSmall(t *testing.T) *Engine {
	e, err := Open(Options{Dir: "db", FS: vfs.NewMem(), MemTableBytes: 128 << 10})
	succeeds(t, err)
	t.Cleanup(func() { succeeds(t, e.Close()) })
	return e
}

func load(ctx context.Context, t *testing.T, e *Engine, versions []mvcc.Version) error {
	l, err := e.NewLoad()
	succeeds(t, err)
	l.index.bytesMax = 64 << 10
	putInBatches(t, l.NewBatch, versions)
	return errors.Join(l.Finish(ctx, func(_, _ int64) {}), l.Close())
}

func TestLoadWritesTheIndexWithoutLookups(t *testing.T) {
	versions := backupVersions(10_000)
	loaded, written := openSmall(t), openSmall(t)
	succeeds(t, load(t.Context(), t, loaded, versions))
	written.foreignSlots(int64(len(versions))) // as in a backup with more revisions than usedSlots remembers
	putInBatches(t, written.NewBatch, versions)

	lookups := func(e *Engine) int64 { return e.db.Metrics().Filter.Hits + e.db.Metrics().Filter.Misses }
	if got, ordinary := lookups(loaded), lookups(written); got > 10 || ordinary < int64(len(versions))/2 {
		t.Errorf("the load made %d lookups, and ordinary batches %d", got, ordinary)
	}
	if old, upgraded := formats(t, loaded); old != 0 || upgraded != len(versions) || loaded.Migrated() != 1 {
		t.Errorf("%d versions are in format 2 and %d in format 3, and the migration is at %v", old, upgraded, loaded.Migrated())
	}
	last := mvcc.Revision(len(versions) + 1)
	compare(t, dump(t, loaded, mvcc.Span{}, last), dump(t, written, mvcc.Span{}, last))
	checkIndex(t, loaded)
	checkLeftImports(t, loaded)

	b := loaded.NewBatch()
	defer b.Close()
	succeeds(t, b.Put(&mvcc.Version{Key: []byte("other"), Create: last, Mod: last, Version: 1}))
	if err := b.Commit(); !errors.Is(err, mvcc.ErrSlotTaken) {
		t.Errorf("a write to a loaded slot returned %v", err)
	}
}

func TestLoadFailures(t *testing.T) {
	versions := backupVersions(3000)
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := load(cancelled, t, openSmall(t), versions); !errors.Is(err, context.Canceled) {
		t.Errorf("a cancelled load returned %v", err)
	}

	last := &versions[len(versions)-1]
	last.Create, last.Mod = versions[0].Create, versions[0].Mod
	e := openSmall(t)
	if err := load(t.Context(), t, e, versions); !errors.Is(err, mvcc.ErrSlotTaken) {
		t.Errorf("a load of two keys with one slot returned %v", err)
	}
}
