package engine

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"braid/mvcc"
	"braid/mvcc/storedcount"
)

// Releases through 0.5 write versions without their counts. But their Open removes every file whose name begins with
// importPrefix, and no flush is durable before the directory is synced. So the stored counts are current if and only if
// a marker file with such a name has survived (S9).
//
// The name ends with a generation, which rises in the batch that deletes stale counts. If a crash loses that batch,
// the new marker does not match, so Open need not wait for a flush.
const countsMarker = importPrefix + "counts-"

// bucketKeysDefault makes the scan of a range's edge take a few milliseconds, and 100 million keys take a few MB.
const bucketKeysDefault = 4096

// The records lie beside the totals, which every flush has anyway.
var (
	keyCounts           = []byte{spaceMeta, 'c', ':'} // and the start of a bucket
	keyCountsEnd        = []byte{spaceMeta, 'c', ':' + 1}
	keyCountsGeneration = []byte{spaceMeta, 'c', 'g', 'e', 'n'}
)

// Counts returns the stored counts. They are built and divided only while the caller maintains them.
func (e *Engine) Counts() *storedcount.Table { return e.counts }

// StoredCount implements mvcc.CountingReader.
func (e *Engine) StoredCount(span mvcc.Span, rev mvcc.Revision) (mvcc.KeyCount, []byte, bool) {
	return e.counts.StoredCount(span, rev)
}

// countStore implements storedcount.Store, and loads the records.
type countStore struct{ e *Engine }

func (s countStore) PinHeads(span mvcc.Span) (storedcount.Heads, error) {
	pinned, err := s.e.Snapshot()
	if err != nil {
		return nil, err
	}
	return func(fn func(*mvcc.Version) bool) error {
		return errors.Join(pinned.scanHeads(span, fn), pinned.Close())
	}, nil
}

// scanHeads is storedcount.Heads for a span.
func (r reader) scanHeads(span mvcc.Span, fn func(*mvcc.Version) bool) error {
	return r.Scan(span, mvcc.Latest, mvcc.ScanOptions{NoMetadata: true, Tombstones: true}, fn)
}

// VerifyCounts compares the stored counts with the keys, unless the next Open would discard them as stale. The error
// wraps storedcount.ErrMiscounted if some are wrong, and then says how to have them rebuilt.
func (in *Inspector) VerifyCounts(ctx context.Context) error {
	records, generation, err := readCounts(in.db)
	if err != nil {
		return markCorrupt(err)
	}
	marker := in.fs.PathJoin(in.dir, markerOf(generation))
	if _, err := in.fs.Stat(marker); isNotExist(err) {
		return nil
	} else if err != nil {
		return err
	}
	err = storedcount.Verify(records, func(span mvcc.Span, fn func(*mvcc.Version) bool) error {
		return cmp.Or(in.scanHeads(span, fn), ctx.Err())
	})
	if errors.Is(err, storedcount.ErrMiscounted) {
		return fmt.Errorf("%w; no key is damaged: remove %s, and the next start rebuilds the counts", err, marker)
	}
	return err
}

func (s countStore) WriteCounts(records []storedcount.Record) error {
	b := s.e.db.NewBatch()
	err := s.e.avoidStall()
	if err == nil {
		err = putCounts(b, records)
	}
	if err == nil {
		err = s.e.commit(b, totals{}, 0)
	}
	return errors.Join(err, b.Close())
}

func putCounts(b *pebble.Batch, records []storedcount.Record) error {
	for _, r := range records {
		var op *pebble.DeferredBatchOp
		if n := len(keyCounts) + len(r.Start); r.Value == nil {
			op = b.DeleteDeferred(n)
		} else {
			op = b.SetDeferred(n, len(r.Value))
			copy(op.Value, r.Value)
		}
		copy(op.Key, keyCounts)
		copy(op.Key[len(keyCounts):], r.Start)
		if err := op.Finish(); err != nil {
			return fmt.Errorf("engine: stored counts: %w", err)
		}
	}
	return nil
}

// commitCounted commits a joined batch together with the counts that it changes.
func (b *batch) commitCounted() error {
	if b.miscounts || len(b.repeated) > 0 {
		if err := b.eachSlot(func(_, record []byte) error {
			b.counts.Doubt(record[1:])
			return nil
		}); err != nil {
			return fmt.Errorf("engine: stored counts: %w", err)
		}
	}
	return b.e.counts.Commit(&b.counts, func(records []storedcount.Record) error {
		if err := putCounts(b.b, records); err != nil {
			return err
		}
		if b.parts[partRecords] != nil || b.parts[partLeases] != nil {
			return b.e.commitReplacing(b.b, b.delta, b.lastMod)
		}
		return b.e.commit(b.b, b.delta, b.lastMod)
	})
}

// load reads the stored counts, or deletes them if they are stale.
func (s countStore) load() error {
	if s.e.o.TolerateCorruption { // the records may be unreadable, so they are left to the next Open as stale
		s.e.counts = storedcount.New(s, s.e.o.BucketKeys, nil)
		_, err := s.keepOnlyMarker("")
		return err
	}
	records, generation, err := readCounts(s.e.db)
	if err != nil {
		return err
	}
	current, err := s.keepOnlyMarker(markerOf(generation))
	if err != nil {
		return err
	}
	if !current && len(records) > 0 {
		generation++
		if err := s.deleteAll(records, generation); err != nil {
			return err
		}
		s.e.o.Logger.Info("the stored key counts may be stale and will be rebuilt")
		records = nil
	}
	s.e.counts = storedcount.New(s, s.e.o.BucketKeys, records)
	if !current {
		s.createMarker(markerOf(generation))
	}
	return nil
}

func markerOf(generation uint64) string { return countsMarker + strconv.FormatUint(generation, 10) }

func readCounts(db *pebble.DB) (records []storedcount.Record, generation uint64, err error) {
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: keyCounts, UpperBound: append(slices.Clip(keyCountsGeneration), 0)})
	if err != nil {
		return nil, 0, err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		var value []byte
		value, err = it.ValueAndErr()
		switch key := it.Key(); {
		case err != nil:
		case bytes.Compare(key, keyCountsEnd) < 0:
			records = append(records, storedcount.Record{Start: bytes.Clone(key[len(keyCounts):]), Value: bytes.Clone(value)})
		case bytes.Equal(key, keyCountsGeneration):
			generation, err = strconv.ParseUint(string(value), 10, 64)
		}
	}
	return records, generation, errors.Join(err, it.Close())
}

func (s countStore) deleteAll(records []storedcount.Record, generation uint64) error {
	for i := range records {
		records[i].Value = nil
	}
	b := s.e.db.NewBatch()
	err := errors.Join(putCounts(b, records), b.Set(keyCountsGeneration, strconv.AppendUint(nil, generation, 10), nil))
	if err == nil {
		err = s.e.commit(b, totals{}, 0)
	}
	return errors.Join(err, b.Close())
}

// keepOnlyMarker removes all markers but one, and reports whether that exists.
func (s countStore) keepOnlyMarker(keep string) (found bool, err error) {
	names, err := s.e.o.FS.List(s.e.o.Dir)
	for _, name := range names {
		if name == keep {
			found = true
		} else if strings.HasPrefix(name, countsMarker) {
			err = errors.Join(err, s.e.o.FS.Remove(s.e.o.FS.PathJoin(s.e.o.Dir, name)))
		}
	}
	return found, err
}

// createMarker leaves the sync to the next flush. A missing marker costs only a rebuild, so a store still opens on a
// full disk.
func (s countStore) createMarker(name string) {
	f, err := s.e.o.FS.Create(s.e.o.FS.PathJoin(s.e.o.Dir, name), vfs.WriteCategoryUnspecified)
	if err == nil {
		err = f.Close()
	}
	if err != nil {
		s.e.o.Logger.Warn("failed to mark the stored key counts as current; the next start will rebuild them", zap.Error(err))
	}
}
