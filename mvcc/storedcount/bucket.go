package storedcount

import (
	"encoding/binary"
	"slices"

	"braid/mvcc"
)

// historyMax is how many revisions of a bucket can be taken back. A read point is a few milliseconds old.
const historyMax = 8

// state is what a bucket's record holds.
type state struct {
	known         bool
	mvcc.KeyCount               // of the newest versions; zero unless known
	last          mvcc.Revision // no key was created or deleted after it
}

// with returns the state after a change.
func (s state) with(c *change) state {
	n := s.Plus(c.delta)
	if !s.known || c.doubt || n.Keys < 0 || n.KeyBytes < 0 {
		return state{}
	}
	return state{known: true, KeyCount: n, last: max(s.last, c.rev)}
}

// The first byte of a record. Any other is taken as unknown.
const (
	recordUnknown = 0
	recordKnown   = 1 // the keys, their bytes and the last revision follow as uvarints
)

func (s state) append(dst []byte) []byte {
	if !s.known {
		return append(dst, recordUnknown)
	}
	dst = append(dst, recordKnown)
	for _, n := range [...]int64{s.Keys, s.KeyBytes, int64(s.last)} {
		dst = binary.AppendUvarint(dst, uint64(n))
	}
	return dst
}

func decodeState(enc []byte) state {
	if len(enc) == 0 || enc[0] != recordKnown {
		return state{}
	}
	s, rest := state{known: true}, enc[1:]
	for _, field := range [...]*int64{&s.Keys, &s.KeyBytes, (*int64)(&s.last)} {
		n, size := binary.Uvarint(rest)
		if size <= 0 {
			return state{}
		}
		*field, rest = int64(n), rest[size:]
	}
	return s
}

// bucket is the keys from start to the next bucket's start. Its bounds never change.
type bucket struct {
	start []byte
	state

	// history has every change above since. Regions that share the bucket add to it in no order.
	since   mvcc.Revision
	history []step

	// busy orders the writes of the record: whoever sets it may write one, and clears it after the commit.
	busy   bool
	staged state // what the batch that holds the bucket makes of it

	job         *Job  // will replace the bucket
	indivisible int64 // its keys when a scan found no boundary among them
	suspect     bool  // its count must be compared with a scan
	unreadable  bool  // its scan has failed, and is not repeated until RetryUnreadable
}

// step is the net change of one revision.
type step struct {
	rev   mvcc.Revision
	delta mvcc.KeyCount
}

func newBucket(start []byte, s state) *bucket { return &bucket{start: start, state: s, since: s.last} }

// apply takes a committed change.
func (b *bucket) apply(c *change) {
	b.state = b.with(c)
	n := len(b.history)
	switch {
	case !b.known:
		return
	case n > 0 && b.history[n-1].rev == c.rev:
		b.history[n-1].delta = b.history[n-1].delta.Plus(c.delta)
		return
	case n == historyMax:
		b.since = max(b.since, b.history[0].rev)
		b.history = slices.Delete(b.history, 0, 1)
	}
	b.history = append(b.history, step{c.rev, c.delta})
}

func (b *bucket) countAt(rev mvcc.Revision) (n mvcc.KeyCount, known bool) {
	if !b.known || rev < b.since {
		return n, false
	}
	n = b.KeyCount
	if rev < b.last {
		for _, s := range b.history {
			if s.rev > rev {
				n = n.Minus(s.delta)
			}
		}
	}
	return n, true
}
