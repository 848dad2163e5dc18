package restore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/dustin/go-humanize/english"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/disk/diskspace"
	"braid/internal/export"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/region/regionpb"
)

// batchBytes is how much goes into the engine at a time.
const batchBytes = 4 << 20

// The engine's memory fills as the data grows, and a restore reads little of it back. So it gets less than a node's.
const (
	memTableBytes = 16 << 20
	cacheBytes    = 16 << 20
)

// spansMax is how many keys of a lease are named one by one in its record; of more it names all between them.
const spansMax = 8

// UnknownLeaseTTL is given, in seconds, to a lease that had ended before the backup could read its TTL.
const UnknownLeaseTTL = 60

// unknownShown is how many of those leases a warning names.
const unknownShown = 20

// unknownLeases counts the leases that got UnknownLeaseTTL, and names the first.
type unknownLeases struct {
	count int64
	ids   []string
}

// complete replaces a TTL of 0.
func (u *unknownLeases) complete(id int64, rec *regionpb.LeaseRecord) {
	if rec.TTL != 0 {
		return
	}
	rec.TTL, rec.Remaining = UnknownLeaseTTL, 0
	u.count++
	if u.count <= unknownShown {
		u.ids = append(u.ids, fmt.Sprintf("%016x", uint64(id)))
	}
}

func (u *unknownLeases) report(res *Result) {
	res.UnknownLeases = u.count
	if u.count > 0 {
		res.warn("the TTL of %d %s is unknown, and is now %d seconds: %s", u.count, english.PluralWord(int(u.count), "lease", ""),
			UnknownLeaseTTL, strings.Join(u.ids, " "))
	}
}

// writer is an export.Receiver that fills the state of a new cluster. The leases must come after all keys.
type writer struct {
	id  uint64 // of the restore
	eng mvcc.Store
	// newBatch is that of eng, or of a load.
	newBatch func() mvcc.Batch
	batch    mvcc.Batch
	bytes    int // in batch
	// recent has the lease of each key in batch. It is nil until a version has a lease.
	recent  map[string]int64
	unknown unknownLeases
	// retire makes the leases run out.
	retire bool
}

func newWriter(id uint64, store mvcc.Store, newBatch func() mvcc.Batch) *writer {
	return &writer{id: id, eng: store, newBatch: newBatch, batch: newBatch()}
}

// Write durably creates the parts of a restored data directory in the empty directory dir. send must send the leases
// after all keys.
func Write(dir string, r *datadir.Restored, send func(export.Receiver) error) error {
	res := Result{Restored: *r}
	if err := res.fill(dir, Options{}, func(w *writer) error { return send(w) }); err != nil {
		return err
	}
	return datadir.WriteRestored(dir, r)
}

// fill writes the state engine into staging.
func (res *Result) fill(staging string, o Options, fill func(*writer) error) error {
	return res.createEngine(staging, o, func(eng *engine.Engine) error {
		return res.runWriter(newWriter(res.ID, eng, eng.NewBatch), fill)
	})
}

// keysPercent is about the share of a load's time that goes into its keys. The rest goes into the revision index.
const keysPercent = 75

// load is fill for versions that come in key order. It reports the progress from keysPercent on.
func (res *Result) load(ctx context.Context, staging string, o Options, fill func(*writer) error) error {
	return res.createEngine(staging, o, func(eng *engine.Engine) (err error) {
		load, err := eng.NewLoad()
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, load.Close()) }()
		if err := res.runWriter(newWriter(res.ID, eng, load.NewBatch), fill); err != nil {
			return err
		}
		return load.Finish(ctx, o.Stage(keysPercent, 100).Progress)
	})
}

// Stage returns Options whose Progress covers the restore from one percentage to another.
func (o Options) Stage(from, to int64) Options {
	report := o.Progress
	o.Progress = func(done, total int64) {
		if report != nil {
			report(from+(to-from)*min(done, total)/max(total, 1), 100)
		}
	}
	return o
}

// runWriter commits what fill writes, and closes w.
func (res *Result) runWriter(w *writer, fill func(*writer) error) (err error) {
	defer func() { err = errors.Join(err, w.batch.Close()) }()
	w.retire = res.LeasesRetired
	if err := fill(w); err != nil {
		return err
	}
	w.unknown.report(res)
	return w.batch.Commit()
}

// createEngine creates a flushed engine in staging, and counts its live keys.
func (res *Result) createEngine(staging string, o Options, fill func(*engine.Engine) error) (err error) {
	tableBytes, err := diskspace.TableBytes(staging)
	if err != nil {
		return fmt.Errorf("failed to measure the disk: %w", err)
	}
	eng, err := engine.Open(engine.Options{Dir: filepath.Join(staging, datadir.StateDir), Logger: o.Logger, MemTableBytes: memTableBytes,
		CacheBytes: cacheBytes, TableBytesMax: tableBytes, ReturnFailures: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, eng.Close()) }() // Close flushes
	if err := fill(eng); err != nil {
		return err
	}
	if err := eng.Recount(); err != nil {
		return err
	}
	res.Keys = eng.LiveKeys()
	return nil
}

// Key adds a version. It also takes history, in any order of keys, if the versions of each key come oldest first.
func (w *writer) Key(v *mvcc.Version) error {
	if err := w.batch.Put(v); err != nil {
		return fmt.Errorf("revision %d: %w", v.Mod, err)
	}
	if w.recent == nil && v.Lease != 0 {
		w.recent = map[string]int64{}
	}
	if w.recent != nil {
		if err := w.detach(v); err != nil {
			return err
		}
		w.recent[string(v.Key)] = v.Lease
	}
	return w.added(len(v.Key) + len(v.Value))
}

// detach takes a key from the lease of its previous version, unless v keeps it.
func (w *writer) detach(v *mvcc.Version) error {
	old, inBatch := w.recent[string(v.Key)]
	if !inBatch && v.Version != 1 {
		head, _, err := w.eng.Head(v.Key, mvcc.Latest)
		if err != nil {
			return err
		}
		old = head.Lease
	}
	if old == 0 || old == v.Lease {
		return nil
	}
	return w.batch.Detach(old, v.Key)
}

// Lease records a lease with the spans of its keys (L1), which it looks up.
func (w *writer) Lease(id int64, rec regionpb.LeaseRecord) error {
	if len(w.recent) > 0 {
		if err := w.commit(); err != nil {
			return err
		}
	}
	var spans []mvcc.Span
	if err := w.eng.Attached([]int64{id}, mvcc.Span{}, func(_ int64, key []byte) bool {
		if spans = append(spans, mvcc.Key(bytes.Clone(key))); len(spans) > spansMax {
			spans = append(spans[:0], mvcc.Span{Start: spans[0].Start, End: spans[spansMax].End})
		}
		return true
	}); err != nil {
		return err
	}
	rec.Spans = nil
	for _, s := range spans {
		rec.AddSpan(s)
	}
	return w.putLease(id, rec)
}

// shareWriter is an export.Receiver that writes the keys and lease records of this member's ranges. Unlike writer it
// reads nothing back, so each key has one version, and the leases must come with their spans.
type shareWriter struct {
	w     *writer
	res   *Result
	local []bool // by range
}

func (s shareWriter) holds(key []byte) bool { return s.local[s.res.RangeOf(key)] }

func (s shareWriter) Key(v *mvcc.Version) error {
	if !s.holds(v.Key) {
		return nil
	}
	if err := s.w.batch.Put(v); err != nil {
		return err
	}
	s.res.Versions++
	return s.w.added(len(v.Key) + len(v.Value))
}

func (s shareWriter) Lease(id int64, rec regionpb.LeaseRecord) error {
	if !s.holds(regionpb.LeasePlace(id)) {
		return nil
	}
	s.res.Leases++
	return s.w.putLease(id, rec)
}

// historyWriter is a shareWriter that also takes the older versions of a key, if they directly precede its newest.
type historyWriter struct {
	shareWriter
	// key and lease are those of the last version.
	key   []byte
	lease int64
}

func (h *historyWriter) Key(v *mvcc.Version) error {
	if h.lease != 0 && h.lease != v.Lease && bytes.Equal(h.key, v.Key) && h.holds(v.Key) {
		if err := h.w.batch.Detach(h.lease, v.Key); err != nil {
			return err
		}
	}
	h.key, h.lease = append(h.key[:0], v.Key...), v.Lease
	return h.shareWriter.Key(v)
}

// putLease takes a TTL of 0 as unknown.
func (w *writer) putLease(id int64, rec regionpb.LeaseRecord) error {
	w.unknown.complete(id, &rec)
	if w.retire {
		rec.Retire()
	}
	rec.Grant = max(w.id^uint64(id), 1) // the same on all members (L7)
	value := rec.Append(nil)
	if err := w.batch.SetRecord(regionpb.LeaseKey(id), value); err != nil {
		return err
	}
	return w.added(len(value))
}

// added commits the batch when it is full.
func (w *writer) added(size int) error {
	if w.bytes += size + 64; w.bytes < batchBytes {
		return nil
	}
	return w.commit()
}

func (w *writer) commit() error {
	err := errors.Join(w.batch.Commit(), w.batch.Close())
	w.batch, w.bytes = w.newBatch(), 0
	clear(w.recent)
	return err
}
