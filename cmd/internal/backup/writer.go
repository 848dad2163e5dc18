package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/backup/backuppb"
	"braid/cmd/internal/backup/objstore"
	"braid/internal/background"
	"braid/mvcc"
	"braid/region/regionpb"
)

// DefaultRangeBytes is half the default split size, so restored regions have room to grow.
const DefaultRangeBytes = 128 << 20

// leaseSpansMax bounds the spans of a lease. It has one for each range with its keys; the last may cover several.
const leaseSpansMax = 8

// removeTimeout bounds the removal of one file, which may follow a cancellation.
const removeTimeout = 15 * time.Second

// Options configure a backup. All are optional.
type Options struct {
	// RangeBytes is the uncompressed size at which a new range begins.
	RangeBytes int64
	// Progress receives the number of keys written and an estimate of the total, which is 0 if unknown.
	Progress func(done, total int64)
	// HeldBack, if set, is told with each response whether the node slows the export down.
	HeldBack func(background.Cause)
	// Keys encrypt every file, the manifest included.
	Keys objstore.Keys
}

// Save writes the responses of an Export call, up to io.EOF, to dir, which must be absent or empty. After an error
// it removes what it wrote.
func Save(dir string, recv func() (*backuppb.ExportResponse, error), o Options) (*Manifest, error) {
	w, err := Create(dir, o)
	if err != nil {
		return nil, err
	}
	return w.save(recv)
}

// SaveIn is Save for a store, which must be empty.
func SaveIn(ctx context.Context, s objstore.Store, recv func() (*backuppb.ExportResponse, error), o Options) (*Manifest, error) {
	w, err := CreateIn(ctx, s, o)
	if err != nil {
		return nil, err
	}
	return w.save(recv)
}

func (w *Writer) save(recv func() (*backuppb.ExportResponse, error)) (m *Manifest, err error) {
	defer func() {
		if closeErr := w.Close(); closeErr != nil {
			m, err = nil, errors.Join(err, closeErr)
		}
	}()
	for {
		resp, err := recv()
		if errors.Is(err, io.EOF) {
			return w.Commit()
		}
		if err == nil && w.options.HeldBack != nil {
			w.options.HeldBack(background.Cause(resp.HeldBack))
		}
		if err == nil {
			err = w.add(resp)
		}
		if err != nil {
			return nil, err
		}
	}
}

var errNoHeader = errors.New("the export has no header")

// Writer is an export.Receiver that writes one backup. Call Begin, then Key and Lease, then Commit. It keeps
// the leases in memory, and must be closed.
type Writer struct {
	ctx       context.Context
	options   Options
	store     objstore.Store // encrypts
	plain     objstore.Store
	token     []byte   // in the marker, until the manifest may have replaced it
	madeDir   string   // removed with an incomplete backup
	created   []string // names that may exist, the marker first
	committed bool

	manifest  Manifest
	current   *fileWriter // of the last range
	splitKeys [][]byte    // those above the last range's start
	lastKey   []byte
	progress  meter
	leases    map[int64]*backuppb.Lease
	awaited   map[int64]bool // leases that only keys have named so far
}

// CreateIn starts a backup in s, which must be empty. ctx governs the writer, apart from Close.
func CreateIn(ctx context.Context, s objstore.Store, o Options) (*Writer, error) {
	if err := checkEmpty(ctx, s, ""); err != nil {
		return nil, err
	}
	w := newWriter(ctx, s, o)
	err := w.mark()
	if err == nil {
		// Another backup may have begun and finished since the first check.
		err = checkEmpty(ctx, s, incompleteFile)
	}
	if err == nil {
		// Deleting a killed backup's objects leaves its unfinished upload.
		err = s.Sweep(ctx, "", time.Now())
	}
	if err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return w, nil
}

func checkEmpty(ctx context.Context, s objstore.Store, except string) error {
	for o, err := range s.List(ctx, "", "") {
		if err != nil {
			return fmt.Errorf("failed to list %s: %w", s, err)
		}
		if o.Name != except {
			return fmt.Errorf("backup destination %s is not empty (%q): remove its objects or name another one", s, o.Name)
		}
	}
	return nil
}

func newWriter(ctx context.Context, s objstore.Store, o Options) *Writer {
	o.RangeBytes = cmp.Or(o.RangeBytes, DefaultRangeBytes)
	return &Writer{ctx: ctx, options: o, store: objstore.Encrypted(s, o.Keys), plain: s, token: []byte(rand.Text())}
}

// mark creates the marker, which also keeps a second backup out. After an error it may be another writer's.
func (w *Writer) mark() error {
	err := objstore.Put(w.ctx, w.plain, incompleteFile, w.token)
	if err == nil {
		w.created = []string{incompleteFile}
	}
	return err
}

var errDisplaced = errors.New("the destination was unmounted, emptied or replaced during the backup")

// checkMarker keeps the writer out of a destination that is no longer the one that it marked.
func (w *Writer) checkMarker(ctx context.Context) error {
	if w.token == nil {
		return nil
	}
	data, err := objstore.Get(ctx, w.plain, incompleteFile)
	if errors.Is(err, fs.ErrNotExist) || err == nil && !bytes.Equal(data, w.token) {
		return fmt.Errorf("%s: %w", w.plain, errDisplaced)
	}
	return err
}

// checkFiles finds a file that was deleted, or went to another volume.
func (w *Writer) checkFiles() error {
	stored := map[string]bool{}
	for o, err := range w.plain.List(w.ctx, "", "") {
		if err != nil {
			return fmt.Errorf("failed to list %s: %w", w.plain, err)
		}
		stored[o.Name] = true
	}
	if i := slices.IndexFunc(w.created, func(name string) bool { return !stored[name] }); i >= 0 {
		return fmt.Errorf("%s is missing: %w", objstore.Path(w.plain, w.created[i]), errDisplaced)
	}
	return nil
}

// Close removes the backup unless it is committed.
func (w *Writer) Close() error {
	if w.committed {
		if err := w.remove(incompleteFile); err != nil {
			return fmt.Errorf("the backup is complete, but its %s marker remains: %w", incompleteFile, err)
		}
		return nil
	}
	err := w.truncate(0)
	if err == nil && w.madeDir != "" {
		err = os.Remove(w.madeDir)
	}
	if err != nil {
		return fmt.Errorf("failed to remove the incomplete backup: %w", err)
	}
	return nil
}

// add writes the next response of an export.
func (w *Writer) add(resp *backuppb.ExportResponse) error {
	if resp.Header != nil {
		if err := w.Begin(resp.Header); err != nil {
			return err
		}
	}
	if w.current == nil {
		return errNoHeader
	}
	for _, l := range resp.Leases {
		if err := w.Lease(l.Id, regionpb.LeaseRecord{TTL: l.Ttl, Remaining: l.Remaining}); err != nil {
			return err
		}
	}
	for _, k := range resp.Keys {
		if err := w.Key(versionOf(k)); err != nil {
			return err
		}
	}
	return nil
}

// Begin starts the backup, and discards anything that was written before.
func (w *Writer) Begin(h *backuppb.Header) (err error) {
	if err := w.truncate(1); err != nil {
		return err
	}
	w.manifest = Manifest{ClusterID: fmt.Sprintf("%x", h.ClusterId), Revision: h.Revision, Created: time.Now().UTC().Truncate(time.Second),
		Whole: h.Whole, Deleted: h.Deleted, RegionReplicas: int(h.RegionReplicas)}
	w.lastKey, w.splitKeys = nil, h.SplitKeys
	w.leases, w.awaited = map[int64]*backuppb.Lease{}, map[int64]bool{}
	w.progress = meter{report: w.options.Progress, total: h.EstimatedKeys}
	if w.manifest.Auth, err = writeAll(w, authFile, h.Auth); err != nil {
		return err
	}
	return w.openRange(Range{})
}

// Key adds a live key. It refuses tombstones: the keys that the revision deleted belong in the header.
func (w *Writer) Key(v *mvcc.Version) error {
	if v.Tombstone() {
		return fmt.Errorf("the export has key %.64q without a version", v.Key)
	}
	if bytes.Compare(v.Key, w.lastKey) <= 0 {
		return fmt.Errorf("the export has key %.64q out of order", v.Key)
	}
	for ; len(w.splitKeys) > 0 && bytes.Compare(w.splitKeys[0], v.Key) <= 0; w.splitKeys = w.splitKeys[1:] {
		if err := w.nextRange(Range{Start: w.splitKeys[0]}); err != nil {
			return err
		}
	}
	if w.current.raw >= w.options.RangeBytes {
		if err := w.nextRange(Range{Start: separator(w.lastKey, v.Key), BySize: true}); err != nil {
			return err
		}
	}
	if v.Lease != 0 {
		w.attach(v.Lease, v.Key)
	}
	w.lastKey = append(w.lastKey[:0], v.Key...)
	w.progress.count(v)
	return w.current.add(keyRecord(v))
}

// attach extends the spans of a lease to a key of the last range.
func (w *Writer) attach(id int64, key []byte) {
	l := w.leases[id]
	if l == nil {
		l = &backuppb.Lease{Id: id}
		w.leases[id], w.awaited[id] = l, true
	}
	if n := len(l.Spans); n == 0 || n < leaseSpansMax && bytes.Compare(l.Spans[n-1].Start, w.lastRange().Start) < 0 {
		l.Spans = append(l.Spans, &backuppb.Span{Start: bytes.Clone(key)})
	}
	l.Spans[len(l.Spans)-1].End = mvcc.Key(key).End
}

// Lease adds a lease, before or after its keys. Its spans come from those keys.
func (w *Writer) Lease(id int64, rec regionpb.LeaseRecord) error {
	w.leases[id] = &backuppb.Lease{Id: id, Ttl: rec.TTL, Remaining: rec.Remaining, Spans: w.leases[id].GetSpans()}
	delete(w.awaited, id)
	return nil
}

// separator returns the shortest prefix of next that sorts after the smaller key previous.
func separator(previous, next []byte) []byte {
	i := 0
	for i < len(previous) && previous[i] == next[i] {
		i++
	}
	return bytes.Clone(next[:i+1])
}

func (w *Writer) lastRange() *Range { return &w.manifest.Ranges[len(w.manifest.Ranges)-1] }

func (w *Writer) nextRange(r Range) error {
	if err := w.closeRange(); err != nil {
		return err
	}
	return w.openRange(r)
}

func (w *Writer) openRange(r Range) (err error) {
	w.current, err = w.createRecords(rangeFile(len(w.manifest.Ranges)))
	w.manifest.Ranges = append(w.manifest.Ranges, r)
	return err
}

func (w *Writer) closeRange() (err error) {
	w.lastRange().File, err = w.current.finish()
	w.current = nil
	return err
}

// Commit completes the backup.
func (w *Writer) Commit() (*Manifest, error) {
	if w.current == nil {
		return nil, errNoHeader
	}
	if len(w.awaited) > 0 {
		id := slices.Min(slices.Collect(maps.Keys(w.awaited)))
		return nil, fmt.Errorf("the export lacks lease %x of key %.64q", uint64(id), w.leases[id].Spans[0].Start)
	}
	for _, key := range w.splitKeys {
		if err := w.nextRange(Range{Start: key}); err != nil {
			return nil, err
		}
	}
	if err := w.commit(); err != nil {
		return nil, err
	}
	w.committed = true
	return &w.manifest, nil
}

// commit writes the manifest, after everything else is durable.
func (w *Writer) commit() (err error) {
	if err := errors.Join(w.closeRange(), w.manifest.check()); err != nil {
		return err
	}
	leases := slices.SortedFunc(maps.Values(w.leases), func(a, b *backuppb.Lease) int { return cmp.Compare(a.Id, b.Id) })
	if w.manifest.Leases, err = writeAll(w, leasesFile, leases); err != nil {
		return err
	}
	if err := w.checkFiles(); err != nil {
		return err
	}
	data, err := w.manifest.encode()
	if err != nil {
		return err
	}
	f, err := w.create(manifestFile)
	if err != nil {
		return err
	}
	w.token = nil
	if _, err := f.Write(data); err != nil {
		return errors.Join(err, f.Abort())
	}
	return f.Commit()
}

func (w *Writer) create(name string) (objstore.Writer, error) {
	if err := w.checkMarker(w.ctx); err != nil {
		return nil, err
	}
	f, err := w.store.Create(w.ctx, name)
	if err != nil {
		return nil, err
	}
	return trackedFile{f, w, name}, nil
}

// trackedFile records its name for removal. A failed commit counts, because it may have taken effect.
type trackedFile struct {
	objstore.Writer
	backup *Writer
	name   string
}

func (f trackedFile) Commit() error {
	err := f.Writer.Commit()
	if !errors.Is(err, objstore.ErrExists) {
		f.backup.created = append(f.backup.created, f.name)
	}
	return err
}

func (w *Writer) createRecords(name string) (*fileWriter, error) {
	f, err := w.create(name)
	if err != nil {
		return nil, err
	}
	return newFileWriter(f)
}

func writeAll[M proto.Message](w *Writer, name string, records []M) (File, error) {
	f, err := w.createRecords(name)
	if err != nil {
		return File{}, err
	}
	for _, m := range records {
		if err := f.add(m); err != nil {
			return File{}, errors.Join(err, f.file.Abort())
		}
	}
	return f.finish()
}

// truncate removes all but the first keep files, newest first. It stops at a failure, so that a manifest keeps its
// files, and files keep their marker.
func (w *Writer) truncate(keep int) (err error) {
	if w.current != nil {
		err, w.current = w.current.file.Abort(), nil
	}
	for err == nil && len(w.created) > keep {
		last := len(w.created) - 1
		if err = w.remove(w.created[last]); err == nil {
			w.created = w.created[:last]
		}
	}
	return err
}

func (w *Writer) remove(name string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(w.ctx), removeTimeout)
	defer cancel()
	if err := w.checkMarker(ctx); err != nil {
		return err
	}
	return w.store.Delete(ctx, name)
}
