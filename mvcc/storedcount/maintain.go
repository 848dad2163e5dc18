package storedcount

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sort"

	"braid/mvcc"
)

const (
	// divideAbove is the size of a bucket, in new ones, at which it is divided. Each key is then scanned 4/3 times.
	divideAbove = 4
	// jobBuckets bounds a scan, in new buckets, and so the changes that it misses and the state that it pins.
	jobBuckets = 16
)

var (
	// ErrMiscounted reports that a stored count was contradicted. The table then rebuilds all of them.
	ErrMiscounted = errors.New("a stored key count was wrong")
	// ErrUnreadable reports a failed scan. Maintain continues with the other buckets.
	ErrUnreadable = errors.New("failed to scan a bucket")
)

func (t *Table) needsScan(b *bucket) bool {
	return !b.known || b.suspect || b.Keys > max(divideAbove*t.size, 2*b.indivisible)
}

// small reports whether a bucket may be joined with a neighbour.
func (t *Table) small(b *bucket) bool { return b.known && !b.suspect && b.Keys <= t.size/2 }

// Maintain joins small buckets, and returns the next scan that is due, or nil. The caller must run it before
// it calls Maintain again.
//
// spans are those of the store's replicas, in key order. Nothing outside them is read. Their ends become boundaries of
// buckets, so that a count of a whole region scans nothing, and regions do not wait for each other's commits.
func (t *Table) Maintain(spans []mvcc.Span) (*Job, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.distrusted {
		if err := t.discardLocked(); err != nil {
			return nil, err
		}
	}
	if t.inPass {
		if job, err := t.continuePassLocked(spans); job != nil || err != nil {
			return job, err
		}
	}
	if !t.due && slices.EqualFunc(spans, t.spans, sameSpan) {
		return nil, nil
	}
	t.due, t.spans = false, slices.Clone(spans)
	t.inPass, t.passFrom = true, nil
	return t.continuePassLocked(spans)
}

// continuePassLocked returns the first job at or after the span of the previous one, or ends the pass. A search from the
// first span for each job would be quadratic, because every split makes a job.
func (t *Table) continuePassLocked(spans []mvcc.Span) (*Job, error) {
	first := sort.Search(len(spans), func(i int) bool { return bytes.Compare(spans[i].Start, t.passFrom) >= 0 })
	for i := first; i < len(spans); i++ {
		job, err := t.maintainLocked(exclusiveSpan(spans, i))
		if job != nil || err != nil {
			t.inPass = err == nil // an error that repeats must not hide the earlier spans
			t.passFrom = spans[i].Start
			t.due = true // the next pass finds what has changed behind this one
			return job, err
		}
	}
	t.inPass = false
	return nil, nil
}

// exclusiveSpan ends spans[i] where the next one starts. A list that was made during a split can have the child beside
// the undivided parent, and the parent would then join the buckets that the child has just divided.
func exclusiveSpan(spans []mvcc.Span, i int) mvcc.Span {
	if i+1 == len(spans) || bytes.Compare(spans[i+1].Start, spans[i].Start) <= 0 {
		return spans[i]
	}
	return spans[i].Intersect(mvcc.Span{End: spans[i+1].Start})
}

func sameSpan(a, b mvcc.Span) bool { return bytes.Equal(a.Start, b.Start) && bytes.Equal(a.End, b.End) }

func (t *Table) maintainLocked(span mvcc.Span) (*Job, error) {
	for {
		work, scan := t.findWorkLocked(span)
		if work == nil {
			return nil, nil
		}
		// The buckets may change during the wait, so the work must be found again after it.
		from, to := t.awaitLocked(*work)
		if again, scanAgain := t.findWorkLocked(span); again == nil || !sameSpan(*again, *work) || scan != scanAgain {
			continue
		}
		if scan {
			return t.beginScanLocked(from, work.Intersect(span))
		}
		if err := t.joinLocked(from, to); err != nil {
			return nil, err
		}
	}
}

// findWorkLocked returns the bounds of span's first bucket to scan, or of its first run of buckets to join.
func (t *Table) findWorkLocked(span mvcc.Span) (work *mvcc.Span, scan bool) {
	from, to := t.overlappingLocked(span)
	inside := func(i int) bool { return i > from && i < to-1 || span.Covers(t.spanLocked(i)) }
	for i := from; i < to; i++ {
		if b := t.buckets[i]; b.job == nil && !b.unreadable && (t.needsScan(b) || !inside(i)) {
			return new(t.spanLocked(i)), true
		}
		end, keys := i, int64(0)
		for ; end < to && keys <= t.size/2 && t.small(t.buckets[end]) && t.buckets[end].job == nil && inside(end); end++ {
			keys += t.buckets[end].Keys
		}
		if end > i+1 {
			return &mvcc.Span{Start: t.buckets[i].start, End: t.spanLocked(end - 1).End}, false
		}
	}
	return nil, false
}

func (t *Table) joinLocked(from, to int) error {
	joined := state{known: true}
	for _, b := range t.buckets[from:to] {
		joined.KeyCount, joined.last = joined.Plus(b.KeyCount), max(joined.last, b.last)
	}
	return t.rewriteLocked(from, to, []*bucket{newBucket(t.buckets[from].start, joined)})
}

// Job replaces one bucket by those that are built from its keys. Writes go on meanwhile.
type Job struct {
	table  *Table
	bucket *bucket
	bounds mvcc.Span // of bucket

	heads  Heads
	pinned state    // of bucket, when heads were pinned
	missed []change // since then; guarded by Table.mu
	built  *Builder // of a part of bounds
}

func (t *Table) beginScanLocked(at int, part mvcc.Span) (*Job, error) {
	heads, err := t.store.PinHeads(part)
	if err != nil {
		return nil, err
	}
	b := t.buckets[at]
	b.job = &Job{table: t, bucket: b, bounds: t.spanLocked(at), heads: heads, pinned: b.state, built: t.NewBuilder(part)}
	return b.job, nil
}

// Run scans a bounded number of keys and stores their counts. It returns how many it read.
func (j *Job) Run() (scanned int64, err error) {
	built := j.built
	err = j.heads(func(v *mvcc.Version) bool {
		if built.keys >= jobBuckets*built.size {
			if end := built.boundaryBefore(v.Key); end != nil {
				built.span.End = end
				return false
			}
		}
		built.Add(v)
		return true
	})
	if err != nil {
		return built.keys, j.setAside(fmt.Errorf("%w in %v: %w", ErrUnreadable, built.span, err))
	}
	return built.keys, j.store()
}

// setAside ends a job whose scan has failed, so that Maintain passes over the keys that it could not read. A known bucket
// stays as it is. Of an unknown one, which may span many replicas, it keeps the buckets that were complete.
func (j *Job) setAside(cause error) error {
	if j.pinned.known {
		j.table.mu.Lock()
		defer j.table.mu.Unlock()
		j.bucket.job, j.bucket.unreadable = nil, true
		return cause
	}
	last := j.built.buckets[len(j.built.buckets)-1]
	last.state, last.unreadable = state{}, true
	if err := j.store(); err != nil {
		return fmt.Errorf("%w, after: %v", err, cause) // not ErrUnreadable, because Maintain will return the bucket again
	}
	return cause
}

func (j *Job) abandon() {
	j.table.mu.Lock()
	defer j.table.mu.Unlock()
	j.bucket.job, j.table.due = nil, true
}

func (j *Job) store() error {
	buckets, miscounted := j.buckets()
	t := j.table
	t.mu.Lock()
	defer t.mu.Unlock()
	at, _ := t.awaitLocked(mvcc.Key(j.bounds.Start))
	j.bucket.job = nil
	t.distrusted = t.distrusted || miscounted != nil
	if t.buckets[at] != j.bucket {
		return nil // a snapshot has replaced the keys
	}
	for i := range j.missed {
		k, found := slices.BinarySearchFunc(buckets, j.missed[i].key, compareStart)
		if !found {
			k--
		}
		buckets[k].apply(&j.missed[i])
	}
	return errors.Join(miscounted, t.rewriteLocked(at, at+1, buckets))
}

// buckets returns the built buckets, and those for the rest of the bounds, as they were when the state was pinned.
func (j *Job) buckets() (buckets []*bucket, miscounted error) {
	buckets = j.built.buckets
	rest := j.pinned
	for _, b := range buckets {
		b.indivisible = b.Keys
		rest.KeyCount = rest.Minus(b.KeyCount)
	}
	before, after := !bytes.Equal(j.built.span.Start, j.bounds.Start), !bytes.Equal(j.built.span.End, j.bounds.End)
	switch {
	case !rest.known:
		rest = state{}
	case rest.Keys < 0 || rest.KeyBytes < 0 || !before && !after && rest.KeyCount != mvcc.KeyCount{}:
		miscounted = fmt.Errorf("%w: a scan of %v found %d keys where %d were stored", ErrMiscounted, j.built.span, keysOf(buckets), j.pinned.Keys)
		rest = state{}
	case before && after:
		rest = rest.ofPart()
	}
	if before {
		buckets = slices.Insert(buckets, 0, newBucket(j.bounds.Start, rest))
	}
	if after {
		buckets = append(buckets, newBucket(bytes.Clone(j.built.span.End), rest))
	}
	return buckets, miscounted
}
