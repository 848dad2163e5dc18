package engine

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"braid/mvcc"
)

// Reclaim rewrites about reclaimRatio bytes at most for each byte of garbage: twice that after a drop, and
// reclaimUrgency times that on a nearly full disk. After a drop, a store of reclaimBytesMin is always affordable.
// Tests lower the variables.
var (
	reclaimRatio    int64 = 4
	reclaimBytesMin int64 = 64 << 20
)

const (
	reclaimUrgency  = 16
	garbageBytesMin = 1 << 20
	refusalsMax     = 4
	reclaimPoll     = 10 * time.Millisecond
)

// garbage tracks removed data that still occupies files.
type garbage struct {
	running sync.Mutex   // held throughout Reclaim
	removed atomic.Int64 // logical bytes, since the last Reclaim
	dropped atomic.Bool  // some of them by Drop or Discard

	refusals atomic.Int64 // LSM compactions that found no room during this Reclaim
	cancel   atomic.Pointer[context.CancelCauseFunc]
}

// refuse ends a Reclaim that would wait for ever: Pebble repeats an LSM compaction that found no room ahead of all others.
func (g *garbage) refuse(err error) {
	if cancel := g.cancel.Load(); cancel != nil && g.refusals.Add(1) >= refusalsMax {
		(*cancel)(err)
	}
}

// Reclaim returns the disk space of collected versions and dropped spans, which Pebble would do only as further
// writes arrive. Call it periodically: garbage that is not yet worth the rewrite is left for a later call.
func (e *Engine) Reclaim(ctx context.Context) error { return e.reclaim(ctx, false) }

// ReclaimAll is Reclaim however little garbage there is. Files that a Snapshot pins stay until it is closed.
func (e *Engine) ReclaimAll(ctx context.Context) error {
	defer e.Hurry()()
	return e.reclaim(ctx, true)
}

func (e *Engine) reclaim(ctx context.Context, all bool) (err error) {
	g := &e.garbage
	g.running.Lock()
	defer g.running.Unlock()
	if !all {
		if worth, err := e.worthReclaiming(); !worth || err != nil {
			return err
		}
	}
	ctx, end := e.beginRewrites(ctx)
	defer end()
	thorough := all || e.spaceIsShort() || e.DiskBytes() <= reclaimBytesMin
	removed := g.removed.Load()
	g.dropped.Store(false)
	// Smaller blob files may make room for an LSM compaction that did not fit.
	for range 2 {
		err = errors.Join(e.applyDeletions(ctx), e.rewriteBlobs(ctx, thorough), e.awaitUnlinks(ctx))
		if !errors.Is(err, ErrNoRoom) {
			break
		}
	}
	if err != nil {
		return fmt.Errorf("engine: reclaim disk space: %w", cmp.Or(context.Cause(ctx), err))
	}
	g.removed.Add(-removed)
	return nil
}

// beginRewrites returns a context that ends if LSM compactions find no room. The caller holds garbage.running.
func (e *Engine) beginRewrites(ctx context.Context) (_ context.Context, end func()) {
	endReclaim := e.pacer.beginReclaim()
	ctx, cancel := context.WithCancelCause(ctx)
	e.garbage.refusals.Store(0)
	e.garbage.cancel.Store(&cancel)
	return ctx, func() {
		cancel(nil)
		endReclaim()
	}
}

// worthReclaiming compares garbage with live data. The counter also sees memtables, and Pebble's estimates
// survive a restart.
func (e *Engine) worthReclaiming() (bool, error) {
	levels, err := e.db.SSTables()
	if err != nil {
		return false, fmt.Errorf("engine: list tables: %w", err)
	}
	dropped, shadowed := e.garbage.dropped.Load(), int64(0)
	for level, tables := range levels {
		for _, t := range tables {
			dropped = dropped || t.Virtual
			if level < len(levels)-1 {
				shadowed += int64(t.TableStats.PointDeletionsBytesEstimate)
			}
		}
	}
	ratio := reclaimRatio
	if e.spaceIsShort() {
		ratio *= reclaimUrgency
	} else if dropped {
		ratio *= 2
	}
	exceeds := func(garbage, live int64) bool { return garbage >= max(garbageBytesMin, live/ratio) }
	m, logical := e.db.Metrics(), e.LogicalBytes()
	values := int64(m.BlobFiles.ValueSize)
	dead := max(e.garbage.removed.Load(), values-min(logical, int64(m.BlobFiles.ReferencedValueSize)))
	return dropped && diskBytes(m) <= reclaimBytesMin || exceeds(dead, logical) || exceeds(shadowed, diskBytes(m)), nil
}

// applyDeletions compacts the present tombstones into the last level, and rewrites the tables that an excise has cut.
func (e *Engine) applyDeletions(ctx context.Context) error {
	levels, err := e.db.SSTables()
	if err != nil {
		return err
	}
	var ends [][]byte
	for _, t := range slices.Concat(levels...) {
		if t.Virtual {
			ends = append(ends, t.Smallest.UserKey, t.Largest.UserKey)
		}
	}
	if err := e.touch(ends); err != nil {
		return err
	}
	newest, err := e.newestFlushed()
	if err != nil {
		return err
	}
	return e.compactDeletions(ctx, newest, nil, nil)
}

// newestFlushed returns the sequence number of the last write that is in a table.
func (e *Engine) newestFlushed() (newest pebble.SeqNum, _ error) {
	levels, err := e.db.SSTables()
	for _, t := range slices.Concat(levels...) {
		newest = max(newest, t.LargestSeqNum)
	}
	return newest, err
}

// compactDeletions takes the tombstones in [lower, upper), through newest, to the last level. Nil bounds select all keys.
// It takes one table at a time, so that it needs little free space and other compactions get their turn.
func (e *Engine) compactDeletions(ctx context.Context, newest pebble.SeqNum, lower, upper []byte) error {
	for ctx.Err() == nil {
		levels, err := e.db.SSTables(pebble.WithKeyRangeFilter(lower, upper))
		if err != nil {
			return err
		}
		tables := slices.Concat(levels[:len(levels)-1]...)
		i := slices.IndexFunc(tables, func(t pebble.SSTableInfo) bool {
			unknown := t.TableStats.NumEntries == 0 // statistics load in the background
			return t.SmallestSeqNum <= newest && (unknown || t.TableStats.NumDeletions > 0)
		})
		if i < 0 {
			return nil
		}
		key := slices.Clip(tables[i].Smallest.UserKey)
		if bytes.Compare(key, lower) < 0 {
			key = lower
		}
		if err := e.db.Compact(ctx, key, comparer.ImmediateSuccessor(nil, key[:splitKey(key)]), false); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// awaitUnlinks waits until Pebble has deleted its obsolete files, which it does in the background.
func (e *Engine) awaitUnlinks(ctx context.Context) error {
	for {
		if m := e.db.Metrics(); m.Table.ObsoleteCount == 0 && m.BlobFiles.ObsoleteCount == 0 {
			return nil
		}
		if err := e.pause(ctx); err != nil {
			return err
		}
	}
}

func (e *Engine) pause(ctx context.Context) error {
	select {
	case <-time.After(reclaimPoll):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-e.fatal:
		return e.fatalErr
	}
}

// touch deletes unused keys beside keys, and flushes. A manual compaction rewrites a table only if a newer one
// overlaps it; otherwise it moves the table, or skips it in the last level.
func (e *Engine) touch(keys [][]byte) (err error) {
	b := e.db.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	for _, key := range keys {
		before, after := unusedKeysAround(key)
		if err := errors.Join(b.Delete(before, nil), b.Delete(after, nil)); err != nil {
			return err
		}
	}
	if err := b.Commit(pebble.NoSync); err != nil {
		return err
	}
	return e.flush()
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
