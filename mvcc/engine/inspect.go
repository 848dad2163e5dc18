package engine

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

// ErrNoStore reports that a directory does not hold a store.
var ErrNoStore = errors.New("engine: the directory holds no store")

// Inspector reads a closed store, which may be damaged, without changing any file. Damage fails only the reads that
// meet it, with mvcc.ErrCorrupt.
type Inspector struct {
	*Snapshot
	fs    vfs.FS
	dir   string
	db    *pebble.DB
	popt  *pebble.Options
	files []File
}

// File is a table or blob file that the store needs.
type File struct {
	Name  string
	Bytes int64
}

// Inspect opens the store in dir. It takes no lock: the caller keeps writers away. A nil fs is the operating system's.
func Inspect(fs vfs.FS, dir string) (*Inspector, error) {
	if fs == nil {
		fs = vfs.Default
	}
	if _, err := fs.Stat(fs.PathJoin(dir, formatFile)); isNotExist(err) {
		return nil, fmt.Errorf("%w: %s", ErrNoStore, dir)
	}
	if _, err := checkFormat(fs, dir); err != nil {
		return nil, err
	}
	in := &Inspector{fs: fs, dir: dir}
	if err := in.open(nil); err != nil {
		return nil, err
	}
	var missing []string
	for _, f := range in.files {
		if _, err := fs.Stat(fs.PathJoin(dir, f.Name)); isNotExist(err) {
			missing = append(missing, f.Name)
		}
	}
	if len(missing) == 0 {
		return in, nil
	}
	if err := in.Close(); err != nil {
		return nil, err
	}
	if err := in.open(missing); err != nil {
		return nil, err
	}
	return in, nil
}

func (in *Inspector) open(missing []string) (err error) {
	in.popt = &pebble.Options{
		FS: inspectedFS{&blobGuard{FS: in.fs}, missing}, Comparer: comparer, Merger: sumMerger, MaxOpenFiles: OpenFilesMax(),
		ReadOnly: true, DisableWAL: true, DisableConsistencyCheck: true, DisableTableStats: true, CacheSize: 32 << 20,
		Logger:        quietLogger{pebble.DefaultLogger},
		EventListener: &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}}, // reads return it
	}
	in.popt.Levels[0].FilterPolicy = bloom.FilterPolicy(filterBitsPerKey)
	in.popt.EnsureDefaults()
	if in.db, err = pebble.Open(in.dir, in.popt); errors.Is(err, pebble.ErrDBDoesNotExist) {
		return fmt.Errorf("%w: %s", ErrNoStore, in.dir)
	} else if err != nil {
		return fmt.Errorf("engine: open %s: %w", in.dir, markCorrupt(err))
	}
	it, err := in.db.NewIter(nil)
	if err != nil {
		return errors.Join(err, in.db.Close())
	}
	p := &pinned{it: it}
	in.Snapshot, in.files = &Snapshot{reader: reader{src: p}, pin: p}, liveFiles(in.db)
	return nil
}

// liveFiles lists the files of a read-only database, whose version never changes.
func liveFiles(db *pebble.DB) (files []File) {
	version := db.DebugCurrentVersion() // the only access to the names of blob files
	for _, level := range version.Levels {
		for t := range level.All() {
			files = append(files, File{t.TableBacking.DiskFileNum.String() + ".sst", int64(t.TableBacking.Size)})
		}
	}
	for b := range version.BlobFiles.All() {
		files = append(files, File{b.Physical.FileNum.String() + blobSuffix, int64(b.Physical.Size)})
	}
	slices.SortFunc(files, func(a, b File) int { return strings.Compare(a.Name, b.Name) })
	return slices.Compact(files)
}

// Close releases the store.
func (in *Inspector) Close() error { return errors.Join(in.Snapshot.Close(), in.db.Close()) }

// Files returns the files that the manifest names.
func (in *Inspector) Files() []File { return in.files }

// CheckSize reports a file that is missing or has the wrong length, without reading it.
func (in *Inspector) CheckSize(f File) error {
	switch info, err := in.fs.Stat(in.fs.PathJoin(in.dir, f.Name)); {
	case isNotExist(err):
		return fmt.Errorf("%w: %s is missing", mvcc.ErrCorrupt, f.Name)
	case err != nil:
		return err
	case info.Size() != f.Bytes:
		return fmt.Errorf("%w: %s has %d bytes instead of %d", mvcc.ErrCorrupt, f.Name, info.Size(), f.Bytes)
	}
	return nil
}

// VerifyFile checks a file's length and all its checksums.
func (in *Inspector) VerifyFile(ctx context.Context, f File) error {
	if err := errors.Join(ctx.Err(), in.CheckSize(f)); err != nil {
		return err
	}
	path := in.fs.PathJoin(in.dir, f.Name)
	if strings.HasSuffix(path, blobSuffix) {
		return readBlobFile(in.fs, path, verifyBlobBlocks)
	}
	file, err := in.fs.Open(path)
	if err != nil {
		return err
	}
	readable, err := sstable.NewSimpleReadable(file)
	if err != nil {
		return errors.Join(err, file.Close())
	}
	table, err := sstable.NewReader(ctx, readable, in.popt.MakeReaderOptions())
	if err != nil {
		return errors.Join(markCorrupt(err), file.Close())
	}
	return errors.Join(markCorrupt(table.ValidateBlockChecksums()), table.Close())
}

// VerifySpan decodes the records and versions of span, and checks that the revision index has each version (R3),
// and the lease index each attached key. visit is called for every version, and its error ends the walk.
func (in *Inspector) VerifySpan(span mvcc.Span, visit func(*mvcc.Version) error) error {
	for _, kind := range mvcc.RecordKinds {
		if err := in.Records(kind, span, func(mvcc.RecordKey, []byte) bool { return true }); err != nil {
			return err
		}
	}
	index, err := in.src.newIter(nil)
	if err != nil {
		return err
	}
	var v mvcc.Version
	var scratch, slot, previous []byte
	err = in.eachVersion(span, func(key, value []byte) (err error) {
		if v.Key, v.Mod, scratch, err = decodeVersionKey(key, scratch); err != nil {
			return err
		}
		if err := decodeValue(value, &v); err != nil {
			return err
		}
		var record []byte
		if slot = appendIndexKey(slot[:0], v.Mod, v.Sub); index.SeekPrefixGE(slot) {
			record, err = index.ValueAndErr()
		} else {
			err = index.Error()
		}
		if err != nil {
			return err
		}
		if len(record) == 0 || !bytes.Equal(record[1:], v.Key) {
			return fmt.Errorf("%w: the revision index lacks %q at revision %d", mvcc.ErrCorrupt, v.Key, v.Mod)
		}
		newest := !bytes.Equal(v.Key, previous)
		previous = append(previous[:0], v.Key...)
		if newest && v.Lease != 0 {
			if err := in.verifyAttached(&v); err != nil {
				return err
			}
		}
		return visit(&v)
	})
	return in.finish(index, err)
}

func (in *Inspector) verifyAttached(v *mvcc.Version) error {
	found := false
	err := in.Attaching([]int64{v.Lease}, mvcc.Key(v.Key), func(int64) { found = true })
	if err == nil && !found {
		err = fmt.Errorf("%w: the lease index lacks %q, which has the lease %x", mvcc.ErrCorrupt, v.Key, v.Lease)
	}
	return err
}

// VerifyLeaseIndex checks that each key in the lease index has that lease. The lease's end would delete it otherwise.
func (in *Inspector) VerifyLeaseIndex(ctx context.Context) (err error) {
	index, err := in.src.newIter(&leaseOptions)
	if err != nil {
		return err
	}
	defer func() { err = in.finish(index, err) }()
	for ok := index.First(); ok; ok = index.Next() {
		if len(index.Key()) < leaseKeyLen {
			return fmt.Errorf("%w: malformed key % x in the lease index", mvcc.ErrCorrupt, index.Key())
		}
		lease, key := int64(binary.BigEndian.Uint64(index.Key()[1:])), index.Key()[leaseKeyLen:]
		v, found, err := in.Head(key, mvcc.Latest)
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		if !found || v.Lease != lease {
			return fmt.Errorf("%w: the lease index lists %q under %x, which is not its lease", mvcc.ErrCorrupt, key, lease)
		}
	}
	return index.Error()
}

// inspectedFS does not create the lock file. It lists missing files, so that reading them reaches the blobGuard.
type inspectedFS struct {
	vfs.FS
	missing []string
}

func (inspectedFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

func (fs inspectedFS) List(dir string) ([]string, error) {
	names, err := fs.FS.List(dir)
	return append(names, fs.missing...), err
}

type quietLogger struct{ pebble.Logger }

func (quietLogger) Infof(string, ...any) {}
