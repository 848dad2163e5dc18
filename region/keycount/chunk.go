package keycount

import (
	"slices"

	"braid/mvcc"
)

const (
	changesMax = 16
	scansMax   = 4
	// ChunkBytes is the most memory that a chunk takes, apart from its start key.
	ChunkBytes = 176 + 16*changesMax
)

// chunk is the keys from start to the next chunk's start. Its bounds never change: dividing or joining makes new chunks.
type chunk struct {
	start []byte
	keys  int64 // after all reported changes; an estimate unless exact
	exact bool

	// changes has every change above since. There is none above last, which is at least since.
	since, last mvcc.Revision
	changes     []keysAt

	// scans are results from below since, most recent first. They serve the pages of a list at an old revision.
	scans [scansMax]keysAt

	claim chan struct{} // of the long scan that reads the chunk
}

// keysAt is a number of keys at a revision, or the revision's net change of that number.
type keysAt struct {
	rev  mvcc.Revision
	keys int64
}

// newChunk returns a chunk of unknown size that has not changed after rev.
func newChunk(start []byte, rev mvcc.Revision) *chunk {
	return &chunk{start: start, since: rev, last: rev}
}

func (c *chunk) bytes() int64 { return ChunkBytes + int64(len(c.start)) }

func (c *chunk) add(rev mvcc.Revision, delta int64) {
	c.keys, c.last = c.keys+delta, max(c.last, rev)
	n := len(c.changes)
	if n > 0 && c.changes[n-1].rev == rev {
		c.changes[n-1].keys += delta
		return
	}
	if n == changesMax {
		c.since = max(c.since, c.changes[0].rev)
		c.changes = slices.Delete(c.changes, 0, 1)
	}
	c.changes = append(c.changes, keysAt{rev, delta})
}

// addedAfter returns the net change above rev, which must be at least since.
func (c *chunk) addedAfter(rev mvcc.Revision) (n int64) {
	if rev >= c.last {
		return 0
	}
	for _, change := range c.changes {
		if change.rev > rev {
			n += change.keys
		}
	}
	return n
}

// count returns the number of keys at rev, if it is known.
func (c *chunk) count(rev mvcc.Revision) (int64, bool) {
	if c.exact && rev >= c.since {
		return c.keys - c.addedAfter(rev), true
	}
	for _, s := range c.scans {
		if s.rev == rev { // an unused slot is right too: there are no keys at revision 0
			return s.keys, true
		}
	}
	return 0, false
}

// record takes the result of a scan of the whole chunk.
func (c *chunk) record(rev mvcc.Revision, keys int64) {
	if rev >= c.since {
		c.keys, c.exact = keys+c.addedAfter(rev), true
	} else if _, known := c.count(rev); !known {
		copy(c.scans[1:], c.scans[:])
		c.scans[0] = keysAt{rev, keys}
	}
}

// join returns the union with the following chunk, without their history.
func (c *chunk) join(next *chunk) *chunk {
	j := newChunk(c.start, max(c.last, next.last))
	j.keys, j.exact = c.keys+next.keys, c.exact && next.exact
	return j
}
