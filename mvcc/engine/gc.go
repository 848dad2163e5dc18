package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"

	"github.com/cockroachdb/pebble/v2"

	"braid/mvcc"
)

// A collection goes in chunks: each has its own iterators, so that a long one pins nothing, and
// one batch.
const (
	gcVisitsMax  = 512
	gcRemovesMax = 256
	// The keys of so many chunks of the revision index are sorted before their versions are read. Neighbours then share
	// blocks, their deletions share a search of the memtable, and a key that was written often is looked up once.
	gcWindowChunks   = 128
	gcWindowBytesMax = 8 << 20
)

// gcLimits bound a chunk; tests make them tiny.
type gcLimits struct{ visits, removes int }

// GCRanges removes the versions that a compaction makes unreachable, with their index records (R3). The ranges are
// disjoint and in key order. Each key keeps its newest version at or below To, unless that is a tombstone below To. A
// tombstone exactly at To stays, as in etcd.
//
// One walk of the revision index over [From, To] serves all ranges, so the cost follows what changed. From itself is
// visited again, because a tombstone that was kept there goes now. A range that was never collected, as after a
// snapshot, has its own keys walked instead: the index covers the whole store.
//
// The caller has already written the new floor into the region's state (C1), and only reads on a Snapshot may still
// run below it. A collection that was cut short is repeated with the same From; what it removed stays removed.
//
// pace is called before the first chunk and after each, outside all locks. It may sleep, and its error ends the
// collection. From its first call on, a range that meets an import is Abandoned, because its floor is out of date. If
// there is no error, the other ranges are complete.
func (e *Engine) GCRanges(ctx context.Context, ranges []mvcc.GCRange, pace func() error) (st mvcc.GCStats, err error) {
	run := e.installs.beginGC()
	defer e.installs.endGC(run)
	c, from := &gcChunk{e: e, run: run, ranges: ranges}, mvcc.Latest
	for i := range ranges {
		switch r := &ranges[i]; {
		case i > 0 && (ranges[i-1].Span.End == nil || bytes.Compare(ranges[i-1].Span.End, r.Span.Start) > 0):
			return st, fmt.Errorf("engine: collect: %v does not follow %v", r.Span, ranges[i-1].Span)
		case r.Span.Empty() || r.To < r.From:
		case r.From == 0:
			c.scanned = append(c.scanned, r)
		default:
			c.indexed, from, c.to = append(c.indexed, r), min(from, r.From), max(c.to, r.To)
		}
	}
	err = pace()
	if err == nil && len(c.indexed) > 0 {
		err = c.collectIndexed(ctx, &st, from, pace)
	}
	if err == nil && len(c.scanned) > 0 {
		err = c.pass(ctx, &st, c.walkKeys, []byte{}, pace)
	}
	st.Complete = err == nil
	return st, err
}

// gcChunk is the state of a collection and of its current step.
type gcChunk struct {
	e      *Engine
	run    *gcRun
	ranges []mvcc.GCRange
	// The ranges for walkIndex and for walkKeys.
	indexed, scanned []*mvcc.GCRange
	to               mvcc.Revision // the highest of indexed

	// The window: the keys of some index records, and the index key after them, or nil at the end.
	keys     [][]byte
	keyBytes []byte
	resume   []byte

	// unfinished is the version at which the last chunk became full.
	unfinished mvcc.Version

	visited, sought, removed int
	slots                    []mvcc.EventID // of the removed versions
	bytes                    int64
	written                  int // bytes of the committed batch
	b                        *pebble.Batch
	key                      []byte
}

// gcWalk fills one chunk from a cursor on, and returns the next cursor, or nil at the end. The second iterator
// is for removeSuperseded.
type gcWalk func(it, versions *pebble.Iterator, cursor []byte) (next []byte, err error)

// collectIndexed collects the keys that the revision index names from a revision on, one window at a time.
func (c *gcChunk) collectIndexed(ctx context.Context, st *mvcc.GCStats, from mvcc.Revision, pace func() error) error {
	for c.resume = appendIndexKey(nil, from, 0); c.resume != nil; {
		c.keys, c.keyBytes = c.keys[:0], c.keyBytes[:0]
		if err := c.pass(ctx, st, c.walkIndex, c.resume, pace); err != nil {
			return err
		}
		if len(c.keys) == 0 {
			continue
		}
		slices.SortFunc(c.keys, bytes.Compare)
		c.keys = slices.CompactFunc(c.keys, bytes.Equal)
		if err := c.pass(ctx, st, c.walkWindow, []byte{}, pace); err != nil {
			return err
		}
	}
	return nil
}

// pass runs a walk to its end.
func (c *gcChunk) pass(ctx context.Context, st *mvcc.GCStats, walk gcWalk, cursor []byte, pace func() error) (err error) {
	for cursor != nil {
		if err := ctx.Err(); err != nil {
			return err
		}
		if cursor, err = c.collect(walk, cursor); err != nil {
			return fmt.Errorf("engine: collect: %w", err)
		}
		st.Visited += int64(c.visited)
		st.Removed += int64(c.removed)
		st.Bytes += c.bytes
		if c.written > 0 {
			c.e.throttle.wait(c.written) // outside the locks, which a snapshot's installation needs
		}
		if err := pace(); err != nil {
			return err
		}
	}
	return nil
}

// collect handles one chunk and commits its removals.
func (c *gcChunk) collect(walk gcWalk, cursor []byte) (next []byte, err error) {
	c.e.rewriting.Lock()
	defer c.e.rewriting.Unlock()
	c.visited, c.sought, c.removed, c.bytes, c.slots = 0, 0, 0, 0, c.slots[:0]
	c.written = 0
	c.b = c.e.db.NewBatch()
	defer func() { err = errors.Join(err, c.b.Close()) }()
	it, err := c.e.db.NewIter(nil)
	if err != nil {
		return nil, err
	}
	// Both iterators see one state: a version written between them would look like damage.
	versions, err := it.Clone(pebble.CloneOptions{})
	if err != nil {
		return nil, errors.Join(err, it.Close())
	}
	next, err = walk(it, versions, cursor)
	if err = c.e.finish(it, c.e.finish(versions, err)); err != nil {
		return nil, err
	}
	slices.SortFunc(c.slots, mvcc.EventID.Compare)
	for _, slot := range c.slots {
		c.key = appendIndexKey(c.key[:0], slot.Rev, slot.Sub)
		if err := c.b.Delete(c.key, nil); err != nil {
			return nil, err
		}
	}
	c.e.installs.mu.Lock()
	defer c.e.installs.mu.Unlock()
	if c.run.abandonLocked(c.ranges) {
		c.removed, c.bytes = 0, 0
		c.unfinished = mvcc.Version{}
		return cursor, nil // again, without those ranges
	}
	if c.b.Empty() {
		return next, nil
	}
	c.written = c.b.Len()
	if err := c.e.commitReplacing(c.b, totals{bytes: -c.bytes}, 0); err != nil {
		return nil, err
	}
	return next, nil
}

func (c *gcChunk) full() bool {
	return c.visited+c.sought >= c.e.gc.visits || c.removed >= c.e.gc.removes
}

// rangesFrom returns the ranges that end after key.
func rangesFrom(ranges []*mvcc.GCRange, key []byte) []*mvcc.GCRange {
	return ranges[sort.Search(len(ranges), func(i int) bool {
		end := ranges[i].Span.End
		return end == nil || bytes.Compare(end, key) > 0
	}):]
}

// indexedRange returns the range for walkIndex that holds key, or nil if there is none or it was abandoned.
func (c *gcChunk) indexedRange(key []byte) *mvcc.GCRange {
	if rest := rangesFrom(c.indexed, key); len(rest) > 0 && !rest[0].Abandoned && rest[0].Span.Contains(key) {
		return rest[0]
	}
	return nil
}

// walkIndex is a gcWalk that fills the window. Its cursor is a key of the revision index.
func (c *gcChunk) walkIndex(index, _ *pebble.Iterator, cursor []byte) (next []byte, err error) {
	c.resume = nil
	index.SetBounds(cursor, appendIndexKey(nil, c.to+1, 0))
	for ok := index.First(); ok; ok = index.Next() {
		key, err := indexedKey(index)
		if err != nil {
			return nil, err
		}
		rev, _, err := decodeIndexKey(index.Key())
		if err != nil {
			return nil, err
		}
		c.visited++
		if r := c.indexedRange(key); r != nil && r.From <= rev && rev <= r.To {
			c.keyBytes = append(c.keyBytes, key...)
			c.keys = append(c.keys, c.keyBytes[len(c.keyBytes)-len(key):])
		}
		if len(c.keys) >= gcWindowChunks*c.e.gc.visits || len(c.keyBytes) >= gcWindowBytesMax {
			c.resume = append(bytes.Clone(index.Key()), 0)
			return nil, nil
		}
		if c.full() {
			return append(bytes.Clone(index.Key()), 0), nil
		}
	}
	return nil, index.Error()
}

// walkWindow is a gcWalk over the sorted keys of the window. Its cursor is one of them.
func (c *gcChunk) walkWindow(_, versions *pebble.Iterator, cursor []byte) (next []byte, err error) {
	first, _ := slices.BinarySearchFunc(c.keys, cursor, bytes.Compare)
	for _, key := range c.keys[first:] {
		if c.full() {
			return append([]byte{}, key...), nil
		}
		if r := c.indexedRange(key); r != nil {
			c.sought++
			if done, err := c.removeSuperseded(versions, key, r.To); !done || err != nil {
				return append([]byte{}, key...), err
			}
		}
	}
	return nil, nil
}

// walkKeys is a gcWalk whose cursor is a user key.
func (c *gcChunk) walkKeys(it, versions *pebble.Iterator, cursor []byte) (next []byte, err error) {
	var newest, key, scratch []byte
	for _, r := range rangesFrom(c.scanned, cursor) {
		if r.Abandoned {
			continue
		}
		span := r.Span.Intersect(mvcc.Span{Start: cursor})
		it.SetBounds(appendUserLower(nil, span), appendUserUpper(nil, span))
		for ok := it.First(); ok; {
			newest = append(newest[:0], it.Key()...)
			if key, _, scratch, err = decodeVersionKey(newest, scratch); err != nil {
				return nil, err
			}
			if c.full() {
				return append([]byte{}, key...), nil
			}
			c.visited++
			live, err := alive(it)
			if err != nil {
				return nil, err
			}
			// Most keys have one live version, which a step shows for a fraction of the cost of a seek.
			if c.unfinished.Mod != 0 { // the step would cross what the previous chunks have deleted
				ok = it.NextPrefix()
			} else if ok = it.Next(); ok && hasPrefix(it.Key(), newest[:splitKey(newest)]) {
				ok = it.NextPrefix()
			} else if live {
				continue
			}
			if done, err := c.removeSuperseded(versions, key, r.To); !done || err != nil {
				return append([]byte{}, key...), err
			}
		}
		if err := it.Error(); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// removeSuperseded removes what the key's newest version <= to supersedes. It returns false when the chunk is full
// before the key is done. A tombstone goes last: a crash between two chunks must not bring back what it hides.
func (c *gcChunk) removeSuperseded(it *pebble.Iterator, key []byte, to mvcc.Revision) (done bool, err error) {
	c.key = appendSeekKey(c.key[:0], key, to)
	if !it.SeekPrefixGE(c.key) {
		return true, it.Error()
	}
	// A live version stays. In format 2 its metadata may be in a blob file, so it is not read.
	live, err := alive(it)
	v, tombstone := mvcc.Version{Key: key}, mvcc.Version{Key: key}
	if err == nil && !live {
		c.key = append(c.key[:0], it.Key()...)
		_, err = readHead(it, &tombstone)
	}
	if err != nil {
		return false, err
	}
	for ok := c.firstSuperseded(it, key); ok; ok = it.Next() {
		if c.removed >= c.e.gc.removes {
			c.unfinished = mvcc.Version{Key: bytes.Clone(key), Mod: keyRevision(it.Key())}
			return false, nil
		}
		valueBytes, err := readHead(it, &v)
		if err != nil {
			return false, err
		}
		if err := c.remove(it.Key(), &v, valueBytes); err != nil {
			return false, err
		}
	}
	if err := it.Error(); err != nil {
		return false, err
	}
	if !live && tombstone.Mod < to {
		return true, c.remove(c.key, &tombstone, 0)
	}
	return true, nil
}

// firstSuperseded moves from a version of key to the next older one. It seeks past what the previous chunks have
// deleted, which would otherwise make a key's cost quadratic in its versions.
func (c *gcChunk) firstSuperseded(it *pebble.Iterator, key []byte) bool {
	from := c.unfinished
	c.unfinished = mvcc.Version{}
	if from.Mod == 0 || from.Mod >= keyRevision(it.Key()) || !bytes.Equal(from.Key, key) {
		return it.Next()
	}
	return it.SeekPrefixGE(appendSeekKey(nil, key, from.Mod))
}

func (c *gcChunk) remove(enc []byte, head *mvcc.Version, valueBytes int) error {
	c.removed++
	c.bytes += head.LogicalSize() + int64(valueBytes)
	c.slots = append(c.slots, head.ID())
	return c.b.Delete(enc, nil)
}
