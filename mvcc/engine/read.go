package engine

import (
	"bytes"
	"cmp"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"braid/mvcc"
)

// source opens iterators over one state: the latest (the database) or a pinned one (a snapshot).
type source interface {
	newIter(o *pebble.IterOptions) (*pebble.Iterator, error)
}

type dbSource struct {
	db     *pebble.DB
	opened *atomic.Int64
}

func (s dbSource) newIter(o *pebble.IterOptions) (*pebble.Iterator, error) {
	s.opened.Add(1)
	return s.db.NewIter(o)
}

// reader implements mvcc.Reader, and the other reads, over a source.
type reader struct {
	src      source
	reportTo *Engine // is told of corruption; may be nil
	waste    *waste  // nil for a pinned state, which no compaction changes
}

// readBuf holds the buffers of one read, pooled.
type readBuf struct {
	lower, upper []byte // bounds
	seek         []byte // target of a seek
	prefix       []byte // of the key that the iterator is on
	unescaped    []byte
	iterOpts     pebble.IterOptions
}

var readBufs = sync.Pool{New: func() any { return new(readBuf) }}

func getBuf() *readBuf { return readBufs.Get().(*readBuf) }

// release keeps the buffers unless a huge key made them huge.
func (b *readBuf) release() {
	const keepMax = 64 << 10
	if cap(b.lower)+cap(b.upper)+cap(b.seek)+cap(b.prefix)+cap(b.unescaped) > keepMax {
		return
	}
	b.iterOpts = pebble.IterOptions{}
	readBufs.Put(b)
}

// spanIter opens an iterator over the versions of a span; b keeps the bounds, so it must outlive
// the iterator.
func (r reader) spanIter(b *readBuf, span mvcc.Span) (*pebble.Iterator, error) {
	b.lower = appendUserLower(b.lower[:0], span)
	b.upper = appendUserUpper(b.upper[:0], span)
	b.iterOpts = pebble.IterOptions{LowerBound: b.lower, UpperBound: b.upper}
	it, err := r.src.newIter(&b.iterOpts)
	if err != nil {
		return nil, fmt.Errorf("engine: %w", err)
	}
	return it, nil
}

// getOptions make a get ask the last level's bloom filters too: a put of a new key is evaluated
// with a get, and without them unpacks a data block to find nothing.
var getOptions = pebble.IterOptions{UseL6Filters: true}

// Get implements mvcc.Reader: one prefix seek, which bloom filters can answer for absent keys.
func (r reader) Get(key []byte, at mvcc.Revision) (v mvcc.Version, found bool, err error) {
	b := getBuf()
	defer b.release()
	it, found, err := r.find(b, key, at, true, &v)
	if found {
		buf := make([]byte, 0, len(key)+len(v.Value))
		buf = append(append(buf, key...), v.Value...)
		v.Key = buf[:len(key):len(key)]
		if !v.Tombstone() {
			v.Value = buf[len(key):]
		}
	}
	if err = r.finish(it, err); err != nil {
		return mvcc.Version{}, false, fmt.Errorf("engine: get %q: %w", key, err)
	}
	return v, found, nil
}

// Head implements mvcc.Reader.
func (r reader) Head(key []byte, at mvcc.Revision) (v mvcc.Version, found bool, err error) {
	b := getBuf()
	defer b.release()
	it, found, err := r.find(b, key, at, false, &v)
	if err = r.finish(it, err); err != nil {
		return mvcc.Version{}, false, fmt.Errorf("engine: get %q: %w", key, err)
	}
	return v, found, nil
}

// find looks for the newest version of a key that is not newer than at. What v refers to is key and the
// iterator's own, valid until that is closed, which is the caller's part (finish).
func (r reader) find(b *readBuf, key []byte, at mvcc.Revision, value bool, v *mvcc.Version) (it *pebble.Iterator, found bool, err error) {
	if it, err = r.src.newIter(&getOptions); err != nil {
		return nil, false, err
	}
	found, err = r.seek(it, b, key, at, value, v)
	return it, found, err
}

// seek is find with an open iterator, whose statistics must be zero.
func (r reader) seek(it *pebble.Iterator, b *readBuf, key []byte, at mvcc.Revision, value bool, v *mvcc.Version) (found bool, err error) {
	b.seek = appendSeekKey(b.seek[:0], key, at)
	if !it.SeekPrefixGE(b.seek) {
		r.noteWaste(it, b.seek, b.seek)
		return false, it.Error()
	}
	v.Key = key
	err = read(it, value, v)
	return err == nil, err
}

// GetEach implements mvcc.Reader with one iterator, which keeps its tables open from one key to the next.
func (r reader) GetEach(keys [][]byte, at mvcc.Revision, values bool, fn func(mvcc.Lookup) bool) error {
	b := getBuf()
	defer b.release()
	it, err := r.src.newIter(&getOptions)
	if err == nil {
		err = r.seekEach(it, b, keys, at, values, fn)
	}
	if err = r.finish(it, err); err != nil {
		return fmt.Errorf("engine: get %d keys: %w", len(keys), err)
	}
	return nil
}

func (r reader) seekEach(it *pebble.Iterator, b *readBuf, keys [][]byte, at mvcc.Revision, values bool, fn func(mvcc.Lookup) bool) error {
	v := new(mvcc.Version)
	for _, key := range keys {
		*v = mvcc.Version{}
		it.ResetStats()
		found, err := r.seek(it, b, key, at, values, v)
		if err != nil {
			return err
		}
		l := mvcc.Lookup{DiskTime: it.Stats().InternalStats.BlockReadDuration}
		if found {
			l.Version = v
		}
		if !fn(l) {
			break
		}
	}
	return nil
}

// read is readVersion, or readHead if the value is not wanted.
func read(it *pebble.Iterator, value bool, v *mvcc.Version) error {
	if value {
		return readVersion(it, v)
	}
	_, err := readHead(it, v)
	return err
}

func wantsValues(opts mvcc.ScanOptions) bool {
	return !opts.KeysOnly && !opts.LeasesOnly && !opts.NoMetadata
}

// scanOne is a scan of a span that can hold one key only.
func (r reader) scanOne(key []byte, at mvcc.Revision, opts mvcc.ScanOptions, fn func(v *mvcc.Version) bool) error {
	b := getBuf()
	defer b.release()
	var v mvcc.Version
	it, found, err := r.find(b, key, at, wantsValues(opts), &v)
	if found && (opts.Tombstones || !v.Tombstone()) {
		fn(&v)
	}
	if err = r.finish(it, err); err != nil {
		return fmt.Errorf("engine: scan of %q: %w", key, err)
	}
	return nil
}

// nextsBeforeSeek is how many versions that are too new are stepped over before seeking: a step
// costs a tenth of a seek, and most keys have few versions above a recent revision.
const nextsBeforeSeek = 6

// settle moves an iterator, which is on the newest version of some key, to the newest version
// <= at of this key, or of the first key after it that has one. b.prefix is overwritten.
func settle(it *pebble.Iterator, b *readBuf, at mvcc.Revision) bool {
	valid := it.Valid()
	for valid {
		k := it.Key()
		if keyRevision(k) <= at {
			return true
		}
		b.prefix = append(b.prefix[:0], k[:splitKey(k)]...)
		same := true
		for i := 0; i < nextsBeforeSeek && same; i++ {
			if !it.Next() {
				return false
			}
			k = it.Key()
			if same = hasPrefix(k, b.prefix); same && keyRevision(k) <= at {
				return true
			}
		}
		if same {
			b.seek = appendSeekSuffix(append(b.seek[:0], b.prefix...), at)
			valid = it.SeekGE(b.seek) // this key at `at`, or the newest version of a later key
		}
	}
	return false
}

// hasPrefix says whether a version key has this prefix. No prefix is the start of another.
func hasPrefix(k, prefix []byte) bool {
	return len(prefix) > 0 && bytes.HasPrefix(k, prefix)
}

// Scan implements mvcc.Reader.
func (r reader) Scan(span mvcc.Span, at mvcc.Revision, opts mvcc.ScanOptions, fn func(v *mvcc.Version) bool) error {
	if span.Empty() {
		return nil
	}
	if key, ok := span.Single(); ok {
		return r.scanOne(key, at, opts, fn)
	}
	if opts.Backward {
		return r.scanBackward(span, at, opts.Tombstones, fn)
	}
	b := getBuf()
	defer b.release()
	it, err := r.spanIter(b, span)
	if err != nil {
		return err
	}
	var v mvcc.Version
	it.First()
	for settle(it, b, at) {
		// Format 2 passes on a value that it had to fetch, so that the caller can count that work.
		wanted, value := true, wantsValues(opts) || !opts.KeysOnly && !hasMetadata(keySuffix(it.Key()))
		if keySuffices(it, opts) {
			v = mvcc.Version{Version: 1} // not a tombstone
		} else if err = read(it, value, &v); err != nil {
			break
		} else {
			wanted = opts.Tombstones || !v.Tombstone()
		}
		if wanted {
			if v.Key, v.Mod, b.unescaped, err = decodeVersionKey(it.Key(), b.unescaped); err != nil || !fn(&v) {
				break
			}
		}
		it.NextPrefix()
	}
	r.noteWaste(it, b.lower, b.upper)
	if err = r.finish(it, err); err != nil {
		return fmt.Errorf("engine: scan %v: %w", span, err)
	}
	return nil
}

// scanBackward is Scan in descending order.
func (r reader) scanBackward(span mvcc.Span, at mvcc.Revision, tombstones bool, fn func(v *mvcc.Version) bool) error {
	b := getBuf()
	defer b.release()
	it, err := r.spanIter(b, span)
	if err != nil {
		return err
	}
	var v mvcc.Version
	for it.Last(); it.Valid(); {
		var found bool
		found, err = stepBack(it, b, at, &v)
		if err != nil || found && (tombstones || !v.Tombstone()) && !fn(&v) {
			break
		}
	}
	r.noteWaste(it, b.lower, b.upper)
	err = r.finish(it, err)
	if err != nil {
		return fmt.Errorf("engine: backward scan %v: %w", span, err)
	}
	return nil
}

// stepBack moves an iterator from the oldest version of a key to that of the key before. If the key has a version at the
// revision, v gets its Key and Mod, and whether it is a tombstone.
func stepBack(it *pebble.Iterator, b *readBuf, at mvcc.Revision, v *mvcc.Version) (found bool, err error) {
	b.prefix = append(b.prefix[:0], it.Key()[:splitKey(it.Key())]...)
	live := false
	take := func() {
		if err == nil && it.Valid() && hasPrefix(it.Key(), b.prefix) && keyRevision(it.Key()) <= at {
			found, b.seek = true, append(b.seek[:0], it.Key()...)
			live, err = alive(it)
		}
	}
	for steps := 0; it.Valid() && hasPrefix(it.Key(), b.prefix); steps++ {
		if steps == nextsBeforeSeek {
			it.SeekGE(appendSeekSuffix(bytes.Clone(b.prefix), at))
			take()
			err = cmp.Or(err, it.Error())
			if err == nil { // a seek would clear the iterator's error
				it.SeekLT(b.prefix)
			}
			break
		}
		take()
		it.Prev()
	}
	err = cmp.Or(err, it.Error())
	if err != nil || !found {
		return false, err
	}
	*v = mvcc.Version{}
	if live {
		v.Version = 1
	}
	v.Key, v.Mod, b.unescaped, err = decodeVersionKey(b.seek, b.unescaped)
	return err == nil, err
}

// keySuffices reports whether the iterator is on a live version in format 2 whose value a scan need not fetch.
func keySuffices(it *pebble.Iterator, opts mvcc.ScanOptions) bool {
	if !opts.LeasesOnly && !opts.NoMetadata {
		return false
	}
	a := attributeOf(it)
	return a == attributeUnleased || a == attributeAlive && opts.NoMetadata
}

// Count implements mvcc.Reader.
func (r reader) Count(span mvcc.Span, at mvcc.Revision) (n int64, err error) {
	if span.Empty() {
		return 0, nil
	}
	b := getBuf()
	defer b.release()
	it, err := r.spanIter(b, span)
	if err != nil {
		return 0, err
	}
	it.First()
	for settle(it, b, at) {
		var ok bool
		if ok, err = alive(it); err != nil {
			break
		}
		if ok {
			n++
		}
		it.NextPrefix()
	}
	r.noteWaste(it, b.lower, b.upper)
	if err = r.finish(it, err); err != nil {
		return 0, fmt.Errorf("engine: count %v: %w", span, err)
	}
	return n, nil
}

// eachRecordOf calls fn at every record in the versions of span, by key and newest first, shadowed ones included.
func (r reader) eachRecordOf(span mvcc.Span, fn func(it *pebble.Iterator) error) error {
	if span.Empty() {
		return nil
	}
	b := getBuf()
	defer b.release()
	it, err := r.spanIter(b, span)
	if err != nil {
		return err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		err = fn(it)
	}
	r.noteWaste(it, b.lower, b.upper)
	return r.finish(it, err)
}

// eachHead is eachRecordOf that decodes the records without their values.
func (r reader) eachHead(span mvcc.Span, fn func(v *mvcc.Version, valueBytes int) error) error {
	var v mvcc.Version
	var scratch []byte
	return r.eachRecordOf(span, func(it *pebble.Iterator) error {
		valueBytes, err := readHead(it, &v)
		if err != nil {
			return err
		}
		if v.Key, _, scratch, err = decodeVersionKey(it.Key(), scratch); err != nil {
			return err
		}
		return fn(&v, valueBytes)
	})
}

// eachVersion calls fn with every version of span, by key and newest first. fn gets them in format 2 however they are
// stored, so that streams and digests do not depend on the migration. The slices are valid during the call.
func (r reader) eachVersion(span mvcc.Span, fn func(key, value []byte) error) error {
	var v mvcc.Version
	var key, last, value []byte
	return r.eachRecordOf(span, func(it *pebble.Iterator) error {
		enc := it.Key()
		n := splitKey(enc)
		last, key = key, appendRevision(append(last[:0], enc[:n]...), suffixRevision(enc[n:]))
		if bytes.Equal(key, last) {
			return nil // shadowed
		}
		if !hasMetadata(enc[n:]) {
			stored, err := it.ValueAndErr()
			if err != nil {
				return err
			}
			return fn(enc, stored)
		}
		if err := readVersion(it, &v); err != nil {
			return err
		}
		value = appendValue(value[:0], &v)
		return fn(key, value)
	})
}
