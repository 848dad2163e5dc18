package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"braid/mvcc"
)

// Reclaim rewrites at most reclaimRatio bytes for each byte of garbage, so that moving many small regions out of a
// large store does not rewrite the store each time. Up to reclaimBytesMin is always affordable.
// Tests lower both.
var (
	reclaimRatio    uint64 = 8
	reclaimBytesMin uint64 = 64 << 20
)

// garbage is what dropped spans have left in files that other spans still use.
type garbage struct {
	running   sync.Mutex  // held throughout Reclaim
	rewriting atomic.Bool // LSM compactions copy values instead of keeping references

	sync.Mutex
	bytes uint64          // an estimate
	blobs map[uint64]bool // blob files that held values of those spans
}

func (g *garbage) valuePolicy() pebble.ValueSeparationPolicy {
	p := valuesApart
	if g.rewriting.Load() {
		p.MaxBlobReferenceDepth = 0
	}
	return p
}

// noteGarbage records the files of a flushed span that is about to be excised.
func (e *Engine) noteGarbage(span pebble.KeyRange) error {
	levels, err := e.db.SSTables(pebble.WithKeyRangeFilter(span.Start, span.End))
	if err != nil {
		return err
	}
	size, err := e.db.EstimateDiskUsage(span.Start, span.End)
	if err != nil {
		return err
	}
	g := &e.garbage
	g.Lock()
	defer g.Unlock()
	g.bytes += size
	if g.blobs == nil {
		g.blobs = map[uint64]bool{}
	}
	for _, t := range slices.Concat(levels...) {
		for _, id := range t.GetBlobReferenceFiles() {
			g.blobs[uint64(id)] = true
		}
	}
	return nil
}

// Reclaim returns the disk space of dropped spans by rewriting the files that they shared with other spans. Pebble
// would do so only as further writes arrive. Garbage that is not yet worth the rewrite is left for a later call.
func (e *Engine) Reclaim(ctx context.Context) error { return e.reclaim(ctx, reclaimBytesMin) }

// ReclaimAll is Reclaim without a limit on the bytes rewritten.
func (e *Engine) ReclaimAll(ctx context.Context) error { return e.reclaim(ctx, math.MaxUint64) }

func (e *Engine) reclaim(ctx context.Context, budgetMin uint64) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("engine: reclaim disk space: %w", err)
		}
	}()
	g := &e.garbage
	g.running.Lock()
	defer g.running.Unlock()
	g.Lock()
	dropped, blobs := g.bytes, maps.Clone(g.blobs)
	g.Unlock()
	levels, err := e.db.SSTables()
	if err != nil {
		return err
	}
	tables := tablesWithGarbage(slices.Concat(levels...), blobs)
	if len(tables) == 0 && dropped == 0 {
		return nil
	}
	// Pebble's own estimate survives a restart.
	m := &e.db.Metrics().BlobFiles
	budget := max(budgetMin, reclaimRatio*max(dropped, m.ValueSize-min(m.ValueSize, m.ReferencedValueSize)))
	ranges := keyRanges(tables)
	var cost uint64
	for _, r := range ranges {
		size, err := e.db.EstimateDiskUsage(r.Start, r.End)
		if err != nil {
			return err
		}
		cost += size
	}
	if cost > budget {
		return nil
	}
	// The indexes are ordered by revision and lease, so a drop leaves tombstones all over them.
	indexes := pebble.KeyRange{Start: []byte{spaceLease}, End: []byte{spaceSystem + 1}}
	if size, err := e.db.EstimateDiskUsage(indexes.Start, indexes.End); err != nil {
		return err
	} else if cost+size <= budget {
		ranges = append(ranges, indexes)
	}
	g.rewriting.Store(true)
	defer g.rewriting.Store(false)
	if err := e.touch(tables); err != nil {
		return err
	}
	for _, r := range ranges {
		if err := e.db.Compact(ctx, r.Start, r.End, false); err != nil {
			return err
		}
	}
	g.Lock()
	defer g.Unlock()
	g.bytes -= dropped
	maps.DeleteFunc(g.blobs, func(id uint64, _ bool) bool { return blobs[id] })
	return nil
}

// tablesWithGarbage selects the tables that an excise has cut, and those that share a blob file with them or refer to
// one of blobs.
func tablesWithGarbage(tables []pebble.SSTableInfo, blobs map[uint64]bool) []pebble.SSTableInfo {
	dirty := map[uint64]bool{}
	maps.Copy(dirty, blobs)
	for _, t := range tables {
		if t.Virtual {
			for _, id := range t.GetBlobReferenceFiles() {
				dirty[uint64(id)] = true
			}
		}
	}
	return slices.DeleteFunc(tables, func(t pebble.SSTableInfo) bool {
		for _, id := range t.GetBlobReferenceFiles() {
			if dirty[uint64(id)] {
				return false
			}
		}
		return !t.Virtual
	})
}

// keyRanges returns disjoint ranges that cover tables, which it sorts.
func keyRanges(tables []pebble.SSTableInfo) []pebble.KeyRange {
	slices.SortFunc(tables, func(a, b pebble.SSTableInfo) int { return bytes.Compare(a.Smallest.UserKey, b.Smallest.UserKey) })
	var ranges []pebble.KeyRange
	for _, t := range tables {
		_, end := unusedKeysAround(t.Largest.UserKey)
		start, _ := unusedKeysAround(t.Smallest.UserKey)
		if last := len(ranges) - 1; last < 0 || bytes.Compare(start, ranges[last].End) > 0 {
			ranges = append(ranges, pebble.KeyRange{Start: start, End: end})
		} else if bytes.Compare(end, ranges[last].End) > 0 {
			ranges[last].End = end
		}
	}
	return ranges
}

// touch deletes unused keys at the ends of tables. A manual compaction rewrites a table only if a newer one
// overlaps it; otherwise it moves the table, or skips it in the last level.
func (e *Engine) touch(tables []pebble.SSTableInfo) (err error) {
	b := e.db.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	for _, t := range tables {
		for _, key := range [][]byte{t.Smallest.UserKey, t.Largest.UserKey} {
			before, after := unusedKeysAround(key)
			if err := errors.Join(b.Delete(before, nil), b.Delete(after, nil)); err != nil {
				return err
			}
		}
	}
	if err := b.Commit(pebble.NoSync); err != nil {
		return err
	}
	return e.Flush()
}

// unusedKeysAround returns two keys that enclose key and never hold a value.
func unusedKeysAround(key []byte) (before, after []byte) {
	prefix := slices.Clip(key[:splitKey(key)])
	switch {
	case len(key) <= 2: // a tombstone of an earlier call
		return []byte{key[0]}, []byte{key[0], 0}
	case key[0] == spaceUser && bytes.HasSuffix(prefix, []byte{escape, terminator}):
		return appendRevision(prefix, mvcc.Latest), appendRevision(prefix, 0)
	case key[0] == spaceIndex && len(key) >= indexKeyLen:
		return key[:indexKeyLen-1], append(slices.Clip(key), 0)
	}
	return []byte{key[0]}, []byte{key[0] + 1}
}
