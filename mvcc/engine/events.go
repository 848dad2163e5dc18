package engine

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"braid/mvcc"
	"braid/mvcc/engine/internal/summary"
)

// ErrDamaged says that the store contradicts itself: an index record names a version that is not
// there, although records live exactly as long as versions (R3).
var ErrDamaged = errors.New("engine: revision index and versions disagree")

// indexPollEvery is how many records are read between two looks at the context.
const indexPollEvery = 256

// indexRange is the positions [from, to) of the revision index. A walk that stops at recordsMax lowers to.
type indexRange struct {
	from, to   mvcc.EventID
	recordsMax int
	// selected, if set, says whose events are wanted. The versions of other keys are not looked up.
	selected func(key []byte) bool
	// summaries, if set, let the walk skip records before summarized.
	summaries  *summary.Cache
	summarized mvcc.EventID
}

// summaryShare is the size of the block cache divided by the default size of the index summaries. With the default
// cache they hold about 200,000 keys of 50 bytes.
const summaryShare = 8

func revisions(from, through mvcc.Revision) *indexRange {
	return &indexRange{from: mvcc.EventID{Rev: max(from, 0)}, to: mvcc.EventID{Rev: min(through, mvcc.Latest-1) + 1}, recordsMax: math.MaxInt}
}

// walkIndex calls fn with the index records of a range whose keys lie in span, in (rev, sub)
// order, and an iterator over the versions of the same state. key is valid during the call.
func (r reader) walkIndex(ctx context.Context, x *indexRange, span mvcc.Span,
	fn func(versions *pebble.Iterator, rev mvcc.Revision, sub int64, key []byte) error) (err error) {
	if span.Empty() || !x.from.Before(x.to) {
		return nil
	}
	lower, upper := appendIndexKey(nil, x.from.Rev, x.from.Sub), appendIndexKey(nil, x.to.Rev, x.to.Sub)
	index, err := r.src.newIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return err
	}
	defer func() { err = r.finish(index, err) }()
	defer r.noteWaste(index, lower, upper)
	versions, err := index.Clone(pebble.CloneOptions{IterOptions: new(pebble.IterOptions)})
	if err != nil {
		return err
	}
	defer func() { err = r.finish(versions, err) }()
	run := summary.Run{From: x.from, To: x.from}
	records, awaited, pollAt := 0, 0, indexPollEvery
	for ok := index.First(); ok; {
		rev, sub, err := decodeIndexKey(index.Key())
		if err != nil {
			return err
		}
		at := mvcc.EventID{Rev: rev, Sub: sub}
		if records >= x.recordsMax {
			x.to = at
			return nil
		}
		// A short walk needs no summary. A long one has its first records summarized too, so that summaries adjoin.
		for x.summaries != nil && records >= summary.RecordsMin && !at.Before(run.To) {
			run, awaited, err = x.summaries.Next(span, run.To, x.summarized)
			if err != nil {
				return err
			}
			records += awaited
		}
		records++
		if records >= pollAt {
			pollAt = records + indexPollEvery
			if err := ctx.Err(); err != nil {
				return err
			}
		}
		if at.Before(run.From) {
			ok = index.SeekGE(appendIndexKey(nil, run.From.Rev, run.From.Sub))
			continue
		}
		key, err := indexedKey(index)
		if err == nil && span.Contains(key) && (x.selected == nil || x.selected(key)) {
			err = fn(versions, rev, sub, key)
		}
		if err != nil {
			return err
		}
		ok = index.Next()
	}
	return index.Error()
}

func indexedKey(index *pebble.Iterator) ([]byte, error) {
	enc, err := index.ValueAndErr()
	if err != nil {
		return nil, err
	}
	return decodePlain(enc)
}

// walkRun implements summary.Walk. It is short and serves many readers, so none of them can cancel it.
func (e *Engine) walkRun(run summary.Run, fn func(mvcc.EventID, []byte) error) error {
	x := &indexRange{from: run.From, to: run.To, recordsMax: math.MaxInt}
	return e.walkIndex(context.Background(), x, mvcc.Span{}, func(_ *pebble.Iterator, rev mvcc.Revision, sub int64, key []byte) error {
		return fn(mvcc.EventID{Rev: rev, Sub: sub}, key)
	})
}

// versionAt reads the version of key at exactly rev, into v. Its slices are valid until the next
// move of the iterator.
func versionAt(it *pebble.Iterator, b *readBuf, key []byte, rev mvcc.Revision, v *mvcc.Version) error {
	b.seek = appendSeekKey(b.seek[:0], key, rev)
	if !it.SeekPrefixGE(b.seek) || keyRevision(it.Key()) != rev {
		if err := it.Error(); err != nil {
			return err
		}
		return fmt.Errorf("%w: no version of %q at %d", ErrDamaged, key, rev)
	}
	v.Key = key
	return readVersion(it, v)
}

// Events implements mvcc.Reader.
func (r reader) Events(ctx context.Context, from, to mvcc.Revision, span mvcc.Span, fn func(v *mvcc.Version) error) error {
	return r.events(ctx, revisions(from, to), span, fn)
}

// EventsBetween is Events for the positions in [from, to). It stops early after recordsMax index records, which
// include those of other spans, and returns where it ended. selected, if not nil, narrows the span.
func (r reader) EventsBetween(ctx context.Context, from, to mvcc.EventID, span mvcc.Span, selected func(key []byte) bool, recordsMax int, fn func(*mvcc.Version) error) (mvcc.EventID, error) {
	if from.Rev < 0 {
		from = mvcc.EventID{}
	}
	x := &indexRange{from: from, to: to, recordsMax: recordsMax, selected: selected}
	err := r.events(ctx, x, span, fn)
	return x.to, err
}

// EventsBetween is that of a snapshot, but a long read skips the records of other spans (W8). It may miss
// events that are being committed, installed or removed during the call.
func (e *Engine) EventsBetween(ctx context.Context, from, to mvcc.EventID, span mvcc.Span, selected func(key []byte) bool, recordsMax int, fn func(*mvcc.Version) error) (mvcc.EventID, error) {
	if span.Covers(mvcc.Span{}) {
		return e.reader.EventsBetween(ctx, from, to, span, selected, recordsMax, fn)
	}
	if from.Rev < 0 {
		from = mvcc.EventID{}
	}
	x := &indexRange{from: from, to: to, recordsMax: recordsMax, selected: selected, summaries: e.summaries, summarized: to}
	if newest := mvcc.Revision(e.maxMod.Load()); newest < to.Rev {
		x.summarized = mvcc.EventID{Rev: newest + 1}
	}
	err := e.events(ctx, x, span, fn)
	return x.to, err
}

func (r reader) events(ctx context.Context, x *indexRange, span mvcc.Span, fn func(v *mvcc.Version) error) error {
	b := getBuf()
	defer b.release()
	var v mvcc.Version
	err := r.walkIndex(ctx, x, span, func(versions *pebble.Iterator, rev mvcc.Revision, sub int64, key []byte) error {
		if err := versionAt(versions, b, key, rev, &v); err != nil {
			return err
		}
		if v.Sub != sub {
			return nil // its transaction wrote the key again: the last write is the version
		}
		return fn(&v)
	})
	if err != nil {
		return fmt.Errorf("engine: events from revision %d of %v: %w", x.from.Rev, span, err)
	}
	return nil
}

// HashSelected calls fn, in (revision, sub) order from a position on, with what etcd's HashKV at revision `at` takes in
// of the selected keys when the store was compacted at floor (0 or -1: never). It looks up no other version. It does not
// matter whether GC has reached the floor yet, as long as it has not passed it. Records marked IfEmpty count only when no
// key of the whole store is alive at `at`.
//
// etcd skips a version at or below the floor unless it is its key's value at `at`; and a tombstone
// exactly at the floor, which some of its versions kept and others did not.
func (r reader) HashSelected(ctx context.Context, selected func(key []byte) bool, from mvcc.EventID, at, floor mvcc.Revision, fn func(*mvcc.HashRecord) error) error {
	x := revisions(from.Rev, at)
	x.from.Sub = max(from.Sub, 0)
	b := getBuf()
	defer b.release()
	var v mvcc.Version
	var rec mvcc.HashRecord
	err := r.walkIndex(ctx, x, mvcc.Span{}, func(versions *pebble.Iterator, rev mvcc.Revision, sub int64, key []byte) error {
		if !selected(key) {
			return nil
		}
		newest, err := newestAt(versions, b, key, at)
		if err != nil {
			return err
		}
		rec.IfEmpty = false
		if rev <= floor && newest != rev {
			if newest, err = newestAt(versions, b, key, floor); err != nil {
				return err
			}
			if newest != rev {
				return nil // a compaction at the floor removes it
			}
			rec.IfEmpty = true
			newest = 0
		}
		if newest == rev || rec.IfEmpty { // the last seek has found this version
			v.Key = key
			err = readVersion(versions, &v)
		} else {
			err = versionAt(versions, b, key, rev, &v)
		}
		if err != nil {
			return err
		}
		if v.Sub != sub {
			return nil // its transaction wrote the key again: the last write is the version
		}
		if v.Tombstone() && rev <= floor {
			return nil
		}
		rec.SetVersion(&v)
		return fn(&rec)
	})
	if err != nil {
		return fmt.Errorf("engine: hash at %d: %w", at, err)
	}
	return nil
}

// newestAt returns the revision of key's newest version <= at, 0 when there is none.
func newestAt(it *pebble.Iterator, b *readBuf, key []byte, at mvcc.Revision) (mvcc.Revision, error) {
	b.seek = appendSeekKey(b.seek[:0], key, at)
	if it.SeekPrefixGE(b.seek) {
		return keyRevision(it.Key()), nil
	}
	return 0, it.Error()
}
