package storedcount

import (
	"bytes"

	"braid/mvcc"
)

// startBytesMax bounds a bucket's start key, which every change of the bucket writes. Keys that share a longer prefix
// stay in one bucket.
const startBytesMax = 1024

// Builder divides the versions of a span into buckets. It belongs to one goroutine.
type Builder struct {
	span    mvcc.Span
	size    int64
	buckets []*bucket
	prev    []byte // the last key
	keys    int64  // seen, deleted ones included
}

// NewBuilder returns a builder of an empty span.
func (t *Table) NewBuilder(span mvcc.Span) *Builder {
	return &Builder{span: span, size: t.size, buckets: []*bucket{newBucket(bytes.Clone(span.Start), state{known: true})}}
}

// Add takes the span's next version. They come by key, and newest first.
func (b *Builder) Add(v *mvcc.Version) {
	if b.keys > 0 && bytes.Equal(v.Key, b.prev) {
		return
	}
	current := b.buckets[len(b.buckets)-1]
	if current.Keys >= b.size {
		if start := b.boundaryBefore(v.Key); start != nil {
			current = newBucket(start, state{known: true})
			b.buckets = append(b.buckets, current)
		}
	}
	b.prev = append(b.prev[:0], v.Key...)
	b.keys++
	current.last = max(current.last, v.Mod)
	current.since = current.last
	if !v.Tombstone() {
		current.Keys++
		current.KeyBytes += int64(len(v.Key))
	}
}

// boundaryBefore returns the shortest prefix of key that is above the last key, or nil if that is too long.
func (b *Builder) boundaryBefore(key []byte) []byte {
	shared := 0
	for shared < min(len(b.prev), startBytesMax) && b.prev[shared] == key[shared] {
		shared++
	}
	if shared == startBytesMax {
		return nil
	}
	return bytes.Clone(key[:shared+1])
}

// Replace calls install, which exchanges the versions of the builder's span for those that were added, and then stores
// their counts. Nothing else may write to the span meanwhile. The span is unknown in between, so install need not be
// atomic with any record, but must not become durable ahead of earlier batches.
func (t *Table) Replace(built *Builder, install func() error) error {
	job, err := t.beginReplace(built)
	if err != nil {
		return err
	}
	if err := install(); err != nil {
		job.abandon()
		return err
	}
	return job.store()
}

func (t *Table) beginReplace(built *Builder) (*Job, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	span := built.span
	from, to := t.awaitLocked(span)
	job := &Job{table: t, bounds: span, built: built, bucket: newBucket(built.buckets[0].start, state{})}
	job.bucket.job = job
	var buckets []*bucket
	if first := t.buckets[from]; !bytes.Equal(first.start, span.Start) {
		buckets = append(buckets, newBucket(first.start, first.ofPart()))
	}
	buckets = append(buckets, job.bucket)
	if !bytes.Equal(t.spanLocked(to-1).End, span.End) {
		buckets = append(buckets, newBucket(bytes.Clone(span.End), t.buckets[to-1].ofPart()))
	}
	return job, t.rewriteLocked(from, to, buckets)
}

// ofPart returns what s says about any part of its keys.
func (s state) ofPart() state {
	if s.Keys == 0 {
		return s
	}
	return state{}
}
