// Package storedcount keeps the number of live keys on disk, so that a count scans only the edges of its range.
//
// A Table divides a store's whole key space into buckets. Each has one record, which is written in the same batch as
// the versions that change it, and is therefore exact after any crash (S8). A bucket may be unknown, and then its keys
// have to be scanned. Buckets do not belong to regions, so splits and merges leave them alone.
//
// All methods of a Table are safe for concurrent use.
package storedcount

import (
	"bytes"
	"slices"
	"sort"
	"sync"

	"braid/mvcc"
)

// Store is the state that a Table counts.
type Store interface {
	// PinHeads fixes the state of span. It must not wait for writes.
	PinHeads(span mvcc.Span) (Heads, error)
	// WriteCounts commits records in one batch. A crash must leave a prefix of all the store's batches.
	WriteCounts(records []Record) error
}

// Heads calls fn with the newest version of each key, tombstones included, until it returns false. Only Key, Mod and
// Tombstone are used. It must be called exactly once, and then releases the state.
type Heads func(fn func(v *mvcc.Version) bool) error

// Record is the stored form of the bucket that begins at Start. A nil Value deletes it.
type Record struct{ Start, Value []byte }

// Table holds the buckets of one store.
type Table struct {
	store Store
	size  int64 // of a new bucket, in keys

	mu       sync.Mutex // never held during a write or a scan
	released sync.Cond  // a bucket is no longer busy
	buckets  []*bucket  // cover the key space in order
	due      bool       // a bucket may need maintenance
	spans    []mvcc.Span

	// Maintain visits the spans in passes, and a pass returns any number of jobs.
	inPass   bool
	passFrom []byte // the start of the span of the last job

	// distrusted is set from the discovery of a wrong count until Maintain has made all buckets unknown.
	distrusted    bool
	contradiction error // the discovery, if Maintain has to report it
}

// New returns a table of the stored records, which are in key order. Without any, all keys are in one unknown bucket.
func New(store Store, bucketKeys int64, records []Record) *Table {
	t := &Table{store: store, size: max(bucketKeys, 1), due: true}
	t.released.L = &t.mu
	if len(records) == 0 || len(records[0].Start) > 0 {
		t.buckets = append(t.buckets, newBucket(nil, state{}))
	}
	for _, r := range records {
		t.buckets = append(t.buckets, newBucket(r.Start, decodeState(r.Value)))
	}
	return t
}

// sumBucketsMax bounds how long a count keeps batches from committing.
const sumBucketsMax = 1024

// StoredCount is that of mvcc.CountingReader.
func (t *Table) StoredCount(span mvcc.Span, rev mvcc.Revision) (sum mvcc.KeyCount, end []byte, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	first := t.findLocked(span.Start)
	end = t.spanLocked(first).Intersect(span).End
	if t.distrusted || !bytes.Equal(t.buckets[first].start, span.Start) {
		return sum, end, false
	}
	whole := len(t.buckets) // the buckets before it end within span
	if span.End != nil {
		whole = t.findLocked(span.End)
	}
	for i := first; i < min(whole, first+sumBucketsMax); i++ {
		n, ok := t.buckets[i].countAt(rev)
		if !ok {
			break
		}
		sum, end, known = sum.Plus(n), t.spanLocked(i).End, true
	}
	return sum, end, known
}

// SpanKeys estimates the live keys of span from the known buckets that begin in it.
func (t *Table) SpanKeys(span mvcc.Span) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return keysOf(t.beginningLocked(span))
}

// Counted reports whether all buckets that overlap span are known.
func (t *Table) Counted(span mvcc.Span) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	from, to := t.overlappingLocked(span)
	return !slices.ContainsFunc(t.buckets[from:to], func(b *bucket) bool { return !b.known })
}

// MiddleKey returns a key that divides the keys of SpanKeys about in half, or nil if there is none. It is short, because
// buckets begin at the shortest boundary between two keys. It passes over one that begins at a former region's long key.
func (t *Table) MiddleKey(span mvcc.Span) []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	buckets := t.beginningLocked(span)
	total := keysOf(buckets)
	var middle []byte
	before, imbalance := int64(0), total
	for _, b := range buckets {
		if d := max(total-2*before, 2*before-total); d < imbalance && len(b.start) <= startBytesMax {
			middle, imbalance = b.start, d
		}
		before += b.Keys
	}
	return middle
}

func keysOf(buckets []*bucket) (n int64) {
	for _, b := range buckets {
		n += b.Keys
	}
	return n
}

func (t *Table) beginningLocked(span mvcc.Span) []*bucket {
	from, to := t.overlappingLocked(span)
	if from < to && !bytes.Equal(t.buckets[from].start, span.Start) {
		from++
	}
	return t.buckets[from:to]
}

// findLocked returns the position of the bucket that contains key.
func (t *Table) findLocked(key []byte) int {
	return sort.Search(len(t.buckets), func(i int) bool { return bytes.Compare(t.buckets[i].start, key) > 0 }) - 1
}

func (t *Table) overlappingLocked(span mvcc.Span) (from, to int) {
	from = t.findLocked(span.Start)
	if span.End == nil {
		return from, len(t.buckets)
	}
	to = sort.Search(len(t.buckets), func(i int) bool { return bytes.Compare(t.buckets[i].start, span.End) >= 0 })
	return from, max(from, to)
}

func (t *Table) spanLocked(i int) mvcc.Span {
	if i+1 < len(t.buckets) {
		return mvcc.Span{Start: t.buckets[i].start, End: t.buckets[i+1].start}
	}
	return mvcc.Span{Start: t.buckets[i].start}
}

// awaitLocked returns the buckets that overlap span, once none of them is busy. It may release the lock meanwhile.
func (t *Table) awaitLocked(span mvcc.Span) (from, to int) {
	for {
		from, to = t.overlappingLocked(span)
		if !slices.ContainsFunc(t.buckets[from:to], func(b *bucket) bool { return b.busy }) {
			return from, to
		}
		t.released.Wait()
	}
}

// rewriteLocked replaces some buckets that are not busy by others with the same extent. It releases the lock during
// the write.
func (t *Table) rewriteLocked(from, to int, buckets []*bucket) error {
	old := slices.Clone(t.buckets[from:to])
	var records []Record
	for _, b := range old {
		b.busy = true
		if _, kept := slices.BinarySearchFunc(buckets, b.start, compareStart); !kept {
			records = append(records, Record{Start: b.start})
		}
	}
	for _, b := range buckets {
		records = append(records, Record{b.start, b.state.append(nil)})
	}
	t.mu.Unlock()
	err := t.store.WriteCounts(records)
	t.mu.Lock()
	for _, b := range old {
		b.busy = false
	}
	if err == nil {
		from = t.findLocked(old[0].start)
		t.buckets = slices.Replace(t.buckets, from, from+len(old), buckets...)
	}
	t.due = true
	t.released.Broadcast()
	return err
}

func compareStart(b *bucket, key []byte) int { return bytes.Compare(b.start, key) }
