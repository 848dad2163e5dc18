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

// Reclaimer rewrites an engine's files where Pebble would not, or too late: it returns the disk space of removed data,
// compacts the deletions that slow reads down, and separates the values of received tables. None of that changes what
// readers see. The engine's owner calls Reclaim, CompactSkipped and Separate periodically, and they run one at a time.
type Reclaimer struct {
	engine     *Engine
	db         *pebble.DB
	blobs      blobRewrites
	separation *separation

	running sync.Mutex   // held throughout each rewrite
	removed atomic.Int64 // logical bytes, since the last Reclaim
	dropped atomic.Bool  // some of them by Drop or Discard

	refusals atomic.Int64 // LSM compactions that found no room during this Reclaim
	cancel   atomic.Pointer[context.CancelCauseFunc]
}

// refuse ends a Reclaim that would wait for ever: Pebble repeats an LSM compaction that found no room ahead of all others.
func (r *Reclaimer) refuse(err error) {
	if cancel := r.cancel.Load(); cancel != nil && r.refusals.Add(1) >= refusalsMax {
		(*cancel)(err)
	}
}

// Reclaim returns the disk space of collected versions and dropped spans, which Pebble would do only as further
// writes arrive. Call it periodically: garbage that is not yet worth the rewrite is left for a later call.
func (r *Reclaimer) Reclaim(ctx context.Context) error { return r.reclaim(ctx, false) }

// ReclaimAll is Reclaim however little garbage there is. Files that a Snapshot pins stay until it is closed.
func (r *Reclaimer) ReclaimAll(ctx context.Context) error {
	defer r.engine.Expedite()()
	return r.reclaim(ctx, true)
}

func (r *Reclaimer) reclaim(ctx context.Context, all bool) (err error) {
	r.running.Lock()
	defer r.running.Unlock()
	if !all {
		if worth, err := r.worthReclaiming(); !worth || err != nil {
			return err
		}
	}
	ctx, end := r.beginRewrites(ctx)
	defer end()
	thorough := all || r.engine.spaceIsShort() || r.engine.DiskBytes() <= reclaimBytesMin
	removed := r.removed.Load()
	r.dropped.Store(false)
	// Smaller blob files may make room for an LSM compaction that did not fit.
	for range 2 {
		err = errors.Join(r.applyDeletions(ctx), r.rewriteBlobs(ctx, thorough), r.awaitUnlinks(ctx))
		if !errors.Is(err, ErrNoRoom) {
			break
		}
	}
	if err != nil {
		return fmt.Errorf("engine: reclaim disk space: %w", cmp.Or(context.Cause(ctx), err))
	}
	r.removed.Add(-removed)
	return nil
}

// beginRewrites returns a context that ends if LSM compactions find no room. The caller holds r.running.
func (r *Reclaimer) beginRewrites(ctx context.Context) (_ context.Context, end func()) {
	endReclaim := r.engine.backlog.beginReclaim(max(garbageBytesMin, r.engine.LogicalBytes()/reclaimRatio))
	ctx, cancel := context.WithCancelCause(ctx)
	r.refusals.Store(0)
	r.cancel.Store(&cancel)
	return ctx, func() {
		cancel(nil)
		endReclaim()
	}
}

// worthReclaiming compares garbage with live data. The counter also sees memtables, and Pebble's estimates
// survive a restart.
func (r *Reclaimer) worthReclaiming() (bool, error) {
	levels, err := r.db.SSTables()
	if err != nil {
		return false, fmt.Errorf("engine: list tables: %w", err)
	}
	dropped, shadowed := r.dropped.Load(), int64(0)
	for level, tables := range levels {
		for _, t := range tables {
			dropped = dropped || t.Virtual
			if level < len(levels)-1 {
				shadowed += int64(t.TableStats.PointDeletionsBytesEstimate)
			}
		}
	}
	ratio := reclaimRatio
	if r.engine.spaceIsShort() {
		ratio *= reclaimUrgency
	} else if dropped {
		ratio *= 2
	}
	exceeds := func(garbage, live int64) bool { return garbage >= max(garbageBytesMin, live/ratio) }
	m, logical := r.db.Metrics(), r.engine.LogicalBytes()
	values := int64(m.BlobFiles.ValueSize)
	dead := max(r.removed.Load(), values-min(logical, int64(m.BlobFiles.ReferencedValueSize)))
	return dropped && diskBytes(m) <= reclaimBytesMin || exceeds(dead, logical) || exceeds(shadowed, diskBytes(m)), nil
}

// applyDeletions compacts the present tombstones into the last level, and rewrites the tables that an excise has cut.
func (r *Reclaimer) applyDeletions(ctx context.Context) error {
	levels, err := r.db.SSTables()
	if err != nil {
		return err
	}
	var ends [][]byte
	for _, t := range slices.Concat(levels...) {
		if t.Virtual {
			ends = append(ends, t.Smallest.UserKey, t.Largest.UserKey)
		}
	}
	if err := r.touch(ends); err != nil {
		return err
	}
	newest, err := r.newestFlushed()
	if err != nil {
		return err
	}
	return r.compactDeletions(ctx, newest, nil, nil)
}

// newestFlushed returns the sequence number of the last write that is in a table.
func (r *Reclaimer) newestFlushed() (newest pebble.SeqNum, _ error) {
	levels, err := r.db.SSTables()
	for _, t := range slices.Concat(levels...) {
		newest = max(newest, t.LargestSeqNum)
	}
	return newest, err
}

// compactDeletions takes the tombstones in [lower, upper), through newest, to the last level. Nil bounds select all keys.
// It takes one table at a time, so that it needs little free space and other compactions get their turn.
func (r *Reclaimer) compactDeletions(ctx context.Context, newest pebble.SeqNum, lower, upper []byte) error {
	for ctx.Err() == nil {
		levels, err := r.db.SSTables(pebble.WithKeyRangeFilter(lower, upper))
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
		if err := r.db.Compact(ctx, key, comparer.ImmediateSuccessor(nil, key[:splitKey(key)]), false); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// awaitUnlinks waits until Pebble has deleted its obsolete files, which it does in the background.
func (r *Reclaimer) awaitUnlinks(ctx context.Context) error {
	for {
		if m := r.db.Metrics(); m.Table.ObsoleteCount == 0 && m.BlobFiles.ObsoleteCount == 0 {
			return nil
		}
		if err := r.pause(ctx); err != nil {
			return err
		}
	}
}

func (r *Reclaimer) pause(ctx context.Context) error {
	select {
	case <-time.After(reclaimPoll):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-r.engine.fatal:
		return r.engine.fatalErr
	}
}

// touch deletes unused keys beside keys, and flushes. A manual compaction rewrites a table only if a newer one
// overlaps it; otherwise it moves the table, or skips it in the last level.
func (r *Reclaimer) touch(keys [][]byte) (err error) {
	b := r.db.NewBatch()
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
	return r.engine.flush()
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
