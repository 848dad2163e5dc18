package storedcount

import (
	"bytes"
	"sync"

	"braid/mvcc"
)

// change is a key that was created or deleted, or of which that is in doubt.
type change struct {
	key    []byte
	rev    mvcc.Revision
	delta  mvcc.KeyCount
	doubt  bool
	bucket *bucket // during a commit
}

// Changes collects what one batch does to the counts. The zero value is empty. It belongs to one goroutine.
type Changes struct{ buf *buffers }

type buffers struct {
	changes []change
	bytes   []byte // of keys and records
	held    []*bucket
	records []Record
}

var bufferPool = sync.Pool{New: func() any { return new(buffers) }}

// Put takes a version at face value: a tombstone must delete a live key, and only a first version may create one.
func (c *Changes) Put(v *mvcc.Version) {
	if v.Version > 1 {
		return
	}
	delta := mvcc.KeyCount{Keys: 1, KeyBytes: int64(len(v.Key))}
	if v.Tombstone() {
		delta = mvcc.KeyCount{}.Minus(delta)
	}
	c.add(change{key: v.Key, rev: v.Mod, delta: delta})
}

// Doubt reports a key whose version breaks the condition of Put. Its bucket becomes unknown.
func (c *Changes) Doubt(key []byte) { c.add(change{key: key, doubt: true}) }

func (c *Changes) add(x change) {
	if c.buf == nil {
		c.buf = bufferPool.Get().(*buffers)
	}
	b := c.buf
	b.bytes = append(b.bytes, x.key...)
	x.key = b.bytes[len(b.bytes)-len(x.key):]
	b.changes = append(b.changes, x)
}

// Reset empties c and gives up its memory.
func (c *Changes) Reset() {
	b := c.buf
	if b == nil {
		return
	}
	clear(b.changes)
	clear(b.held)
	clear(b.records)
	*b = buffers{b.changes[:0], b.bytes[:0], b.held[:0], b.records[:0]}
	bufferPool.Put(b)
	c.buf = nil
}

// Commit calls write, which must add the records to the batch of the changes and commit it. After an error nothing of
// that batch may be visible. Batches that change the same bucket wait for each other.
func (t *Table) Commit(c *Changes, write func([]Record) error) error {
	if c.buf == nil {
		return write(nil)
	}
	t.hold(c.buf)
	err := write(c.buf.records)
	t.release(c.buf, err == nil)
	return err
}

// hold takes all buckets of a batch at once, so that batches cannot deadlock, and prepares their records.
func (t *Table) hold(buf *buffers) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for !t.locateLocked(buf.changes) {
		t.released.Wait()
	}
	for i := range buf.changes {
		c := &buf.changes[i]
		b := c.bucket
		if !b.busy {
			b.busy, b.staged = true, b.state
			buf.held = append(buf.held, b)
		}
		b.staged = b.staged.with(c)
	}
	for _, b := range buf.held {
		if b.staged != b.state {
			at := len(buf.bytes)
			buf.bytes = b.staged.append(buf.bytes)
			buf.records = append(buf.records, Record{b.start, buf.bytes[at:]})
		}
	}
}

// locateLocked finds the bucket of each change. It returns false if one is busy.
func (t *Table) locateLocked(changes []change) bool {
	at := 0
	for i := range changes {
		c := &changes[i]
		if !t.spanLocked(at).Contains(c.key) { // large batches are mostly in key order
			at = t.findLocked(c.key)
		}
		c.bucket = t.buckets[at]
		if c.bucket.busy {
			return false
		}
	}
	return true
}

func (t *Table) release(buf *buffers, committed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if committed {
		t.noteNegativeLocked(buf)
		for i := range buf.changes {
			t.applyLocked(&buf.changes[i])
		}
	}
	for _, b := range buf.held {
		b.busy = false
	}
	t.released.Broadcast()
}

func (t *Table) applyLocked(c *change) {
	b := c.bucket
	wasSmall := t.small(b)
	b.apply(c)
	if t.needsScan(b) || t.small(b) && !wasSmall {
		t.due = true
	}
	if b.job != nil {
		missed := *c
		missed.key, missed.bucket = bytes.Clone(c.key), nil
		b.job.missed = append(b.job.missed, missed)
	}
}
