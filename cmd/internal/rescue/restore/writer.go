package restore

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"go.uber.org/zap"

	"braid/cmd/internal/disk/diskspace"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/region/regionpb"
)

// batchBytes is how much goes into the engine at a time.
const batchBytes = 4 << 20

// spansMax is how many keys of a lease are named one by one in its record; of more it names all between them.
const spansMax = 8

// UnknownLeaseTTL is given, in seconds, to a lease that had ended before the backup could read its TTL.
const UnknownLeaseTTL = 60

// unknownShown is how many of those leases a warning names.
const unknownShown = 20

// Writer fills the state of a new cluster: first all versions, then the leases.
type Writer struct {
	id    uint64 // of the restore
	eng   mvcc.Store
	batch mvcc.Batch
	bytes int // in batch
	// leased are the keys that are attached to a lease now.
	leased map[string]int64
	spans  map[int64][]mvcc.Span // where the keys of each lease are; made for the first lease
	// unknown counts the leases that got UnknownLeaseTTL, and unknownIDs names the first.
	unknown    int64
	unknownIDs []string
}

func newWriter(id uint64, store mvcc.Store) *Writer {
	return &Writer{id: id, eng: store, batch: store.NewBatch(), leased: map[string]int64{}}
}

// Write durably creates the parts of a restored data directory in the empty directory dir.
func Write(dir string, r *Restored, fill func(*Writer) error) error {
	if _, err := writeState(filepath.Join(dir, StateDir), r.ID, nil, fill); err != nil {
		return err
	}
	return write(dir, r)
}

// fill writes the state engine into staging.
func (res *Result) fill(staging string, o Options, fill func(*Writer) error) (err error) {
	res.Keys, err = writeState(filepath.Join(staging, StateDir), res.ID, o.Logger, func(w *Writer) error {
		err := fill(w)
		if res.UnknownLeases = w.unknown; w.unknown > 0 {
			res.warn("the TTL of %d leases is unknown; they now have %d seconds: %s", w.unknown, UnknownLeaseTTL, strings.Join(w.unknownIDs, " "))
		}
		return err
	})
	return err
}

// writeState creates a flushed engine and returns the number of its live keys.
func writeState(dir string, id uint64, log *zap.Logger, fill func(*Writer) error) (keys int64, err error) {
	tableBytes, err := diskspace.TableBytes(filepath.Dir(dir))
	if err != nil {
		return 0, fmt.Errorf("failed to measure the disk: %w", err)
	}
	eng, err := engine.Open(engine.Options{Dir: dir, Logger: log, MemTableBytes: 64 << 20, TableBytesMax: tableBytes, ReturnFailures: true})
	if err != nil {
		return 0, err
	}
	w := newWriter(id, eng)
	defer func() { err = errors.Join(err, w.batch.Close(), eng.Close()) }()
	if err := fill(w); err != nil {
		return 0, err
	}
	if err := w.batch.Commit(); err != nil {
		return 0, err
	}
	if err := eng.Recount(); err != nil {
		return 0, err
	}
	return eng.LiveKeys(), nil // Close flushes
}

// Put adds a version. The versions of one key must come oldest first.
func (w *Writer) Put(v *mvcc.Version) error {
	if err := w.batch.Put(v); err != nil {
		return fmt.Errorf("revision %d: %w", v.Mod, err)
	}
	if old := w.leased[string(v.Key)]; old != 0 && old != v.Lease {
		delete(w.leased, string(v.Key))
		if err := w.batch.Detach(old, v.Key); err != nil {
			return err
		}
	}
	if v.Lease != 0 {
		w.leased[string(v.Key)] = v.Lease
	}
	return w.added(len(v.Key) + len(v.Value))
}

// Lease records a lease with the spans of its keys (L1). Times are in seconds.
func (w *Writer) Lease(id, ttl, remaining int64) error {
	if w.spans == nil {
		w.spans = w.leaseSpans()
	}
	rec := regionpb.LeaseRecord{TTL: ttl, Remaining: remaining}
	for _, s := range w.spans[id] {
		rec.AddSpan(s)
	}
	return w.putLease(id, rec)
}

// putSole adds the only version of a key. Unlike Put, it keeps nothing in memory, so its lease needs putLease.
func (w *Writer) putSole(v *mvcc.Version) error {
	if err := w.batch.Put(v); err != nil {
		return err
	}
	return w.added(len(v.Key) + len(v.Value))
}

// putLease takes a TTL of 0 as unknown.
func (w *Writer) putLease(id int64, rec regionpb.LeaseRecord) error {
	if rec.TTL == 0 {
		rec.TTL = UnknownLeaseTTL
		if w.unknown++; w.unknown <= unknownShown {
			w.unknownIDs = append(w.unknownIDs, fmt.Sprintf("%016x", uint64(id)))
		}
	}
	rec.Grant = max(w.id^uint64(id), 1) // the same on all members (L7)
	value := rec.Append(nil)
	if err := w.batch.SetRecord(regionpb.LeaseKey(id), value); err != nil {
		return err
	}
	return w.added(len(value))
}

// added commits the batch when it is full.
func (w *Writer) added(size int) error {
	if w.bytes += size + 64; w.bytes < batchBytes {
		return nil
	}
	err := errors.Join(w.batch.Commit(), w.batch.Close())
	w.batch, w.bytes = w.eng.NewBatch(), 0
	return err
}

func (w *Writer) leaseSpans() map[int64][]mvcc.Span {
	spans := map[int64][]mvcc.Span{}
	for _, key := range slices.Sorted(maps.Keys(w.leased)) { // replicas must get identical records
		id := w.leased[key]
		list := append(spans[id], mvcc.Key([]byte(key)))
		if len(list) > spansMax {
			all := list[0]
			for _, s := range list[1:] {
				if bytes.Compare(s.Start, all.Start) < 0 {
					all.Start = s.Start
				}
				if bytes.Compare(s.End, all.End) > 0 {
					all.End = s.End
				}
			}
			list = []mvcc.Span{all}
		}
		spans[id] = list
	}
	return spans
}
