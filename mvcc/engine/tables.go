package engine

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

// tableBytesMax is the size at which a staged table is closed.
const tableBytesMax = 64 << 20

// tables writes a sorted sequence of records into as many tables as it needs. Memory is one
// table's index and filter.
type tables struct {
	fs     vfs.FS
	popt   *pebble.Options
	layout sstable.WriterOptions
	name   func(n int) string
	paths  []string
	w      *sstable.Writer
	bytes  int64 // in the open table
	max    int64
	last   []byte // prefix of the last key: a key's versions stay in one table
}

func (e *Engine) newTables(dir, kind string) tables {
	fs := e.o.FS
	return tables{fs: fs, popt: e.popt, layout: e.popt.MakeWriterOptions(0, e.db.TableFormat()), max: tableBytesMax,
		name: func(n int) string { return fs.PathJoin(dir, fmt.Sprintf("%s-%d.sst", kind, n)) }}
}

func (t *tables) writer(key []byte) (*sstable.Writer, error) {
	prefix := key[:splitKey(key)]
	if t.w != nil && t.bytes >= t.max && string(prefix) != string(t.last) {
		if err := t.closeTable(); err != nil {
			return nil, err
		}
	}
	t.last = append(t.last[:0], prefix...)
	if t.w == nil {
		path := t.name(len(t.paths))
		f, err := bufferedFS{t.fs}.Create(path, vfs.WriteCategoryUnspecified)
		if err != nil {
			return nil, fmt.Errorf("engine: stage: %w", err)
		}
		t.paths = append(t.paths, path)
		// One sync of a whole table would hold up the WAL's syncs on the same disk.
		f = vfs.NewSyncingFile(f, vfs.SyncingFileOptions{BytesPerSync: t.popt.BytesPerSync})
		t.w = sstable.NewWriter(objstorageprovider.NewFileWritable(f), t.layout)
		t.bytes = 0
	}
	return t.w, nil
}

func (t *tables) set(key, value []byte) error {
	w, err := t.writer(key)
	if err != nil {
		return err
	}
	t.bytes += int64(len(key) + len(value))
	return w.Set(key, value)
}

func (t *tables) merge(key, value []byte) error {
	w, err := t.writer(key)
	if err != nil {
		return err
	}
	return w.Merge(key, value)
}

func (t *tables) delete(key []byte) error {
	w, err := t.writer(key)
	if err != nil {
		return err
	}
	t.bytes += int64(len(key))
	return w.Delete(key)
}

// closeTable finishes the open table: it is complete and synced afterwards.
func (t *tables) closeTable() error {
	if t.w == nil {
		return nil
	}
	err := t.w.Close()
	t.w = nil
	if err != nil {
		return fmt.Errorf("engine: stage: %w", err)
	}
	return nil
}

// slotSorter sorts index records (encoded slot, then key) that come in key order into slot order,
// in bounded memory: full buffers are sorted into tables, which Pebble merges.
type slotSorter struct {
	t        tables // a table per run; t.max is never reached within one
	pairs    []pair
	bytes    int64
	bytesMax int64
	step     func(bytes int) error // is called for each record and comparison
}

type pair struct{ key, value []byte }

// slotSortBytes is the buffer of one sorter.
const slotSortBytes = 16 << 20

func (e *Engine) newSlotSorter(dir, kind string, bytesMax int64) slotSorter {
	// Runs are only read in order, and all at once: each keeps an index block in memory.
	t := e.newTables(dir, kind)
	t.layout.FilterPolicy, t.layout.IndexBlockSize = nil, blockBytes
	return slotSorter{t: t, bytesMax: bytesMax, step: func(int) error { return nil }}
}

// addIndex adds a version's record in the revision index.
func (s *slotSorter) addIndex(v *mvcc.Version) error {
	var room [256]byte // most keys need no allocation
	record := append(append(appendIndexKey(room[:0], v.Mod, v.Sub), plain1), v.Key...)
	return s.add(record[:indexKeyLen], record[indexKeyLen:])
}

func (s *slotSorter) add(key, value []byte) error {
	buf := append(append(make([]byte, 0, len(key)+len(value)), key...), value...)
	s.pairs = append(s.pairs, pair{buf[:len(key):len(key)], buf[len(key):]})
	s.bytes += int64(len(buf)) + 48
	if s.bytes < s.bytesMax {
		return nil
	}
	return s.spill()
}

func (s *slotSorter) spill() error {
	if err := s.sort(); err != nil {
		return err
	}
	for _, p := range s.pairs {
		if err := errors.Join(s.t.set(p.key, p.value), s.step(len(p.key))); err != nil {
			return errors.Join(err, s.t.closeTable())
		}
	}
	s.pairs, s.bytes = s.pairs[:0], 0
	return s.t.closeTable()
}

// iterate returns the records in order. The sorter takes no more.
func (s *slotSorter) iterate() (pairIter, error) {
	if len(s.t.paths) == 0 {
		err := s.sort()
		return &pairSlice{pairs: s.pairs}, err
	}
	if len(s.pairs) > 0 {
		if err := s.spill(); err != nil {
			return nil, err
		}
	}
	var runs [][]sstable.ReadableFile
	for _, path := range s.t.paths {
		f, err := s.t.fs.Open(path)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("engine: stage: %w", err), closeRuns(runs))
		}
		runs = append(runs, []sstable.ReadableFile{f})
	}
	it, err := pebble.NewExternalIter(s.t.popt, &pebble.IterOptions{}, runs)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("engine: stage: %w", err), closeRuns(runs))
	}
	return &pairRuns{it: it}, nil // the iterator closes the runs
}

func closeRuns(runs [][]sstable.ReadableFile) (err error) {
	for _, r := range runs {
		err = errors.Join(err, r[0].Close())
	}
	return err
}

// pairIter yields records in order; the slices are valid until the next call.
type pairIter interface {
	next() (p pair, ok bool, err error)
	close() error
}

type pairSlice struct{ pairs []pair }

func (s *pairSlice) next() (p pair, ok bool, err error) {
	if len(s.pairs) == 0 {
		return p, false, nil
	}
	p, s.pairs = s.pairs[0], s.pairs[1:]
	return p, true, nil
}

func (s *pairSlice) close() error { return nil }

type pairRuns struct {
	it      *pebble.Iterator
	started bool
}

func (r *pairRuns) next() (p pair, ok bool, err error) {
	if r.started {
		ok = r.it.Next()
	} else {
		r.started, ok = true, r.it.First()
	}
	if !ok {
		return p, false, r.it.Error()
	}
	v, err := r.it.ValueAndErr()
	return pair{r.it.Key(), v}, true, err
}

func (r *pairRuns) close() error { return r.it.Close() }

// sort pauses too, because a full buffer takes as long as many slices.
func (s *slotSorter) sort() (err error) {
	slices.SortFunc(s.pairs, func(a, b pair) int {
		if err == nil {
			err = s.step(len(a.key))
		}
		return bytes.Compare(a.key, b.key)
	})
	return err
}
