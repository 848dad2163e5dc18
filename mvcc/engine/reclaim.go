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
	defer e.pacer.beginReclaim()()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	g.refusals.Store(0)
	g.cancel.Store(&cancel)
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
// It takes one table at a time, so that it needs little free space and other compactions get their turn.
func (e *Engine) applyDeletions(ctx context.Context) error {
	levels, err := e.db.SSTables()
	if err != nil {
		return err
	}
	if err := e.touch(slices.DeleteFunc(slices.Concat(levels...), func(t pebble.SSTableInfo) bool { return !t.Virtual })); err != nil {
		return err
	}
	var newest pebble.SeqNum
	for first := true; ctx.Err() == nil; first = false {
		if levels, err = e.db.SSTables(); err != nil {
			return err
		}
		upper := slices.Concat(levels[:len(levels)-1]...)
		if first {
			for _, t := range upper {
				newest = max(newest, t.LargestSeqNum)
			}
		}
		i := slices.IndexFunc(upper, func(t pebble.SSTableInfo) bool {
			unknown := t.TableStats.NumEntries == 0 // statistics load in the background
			return t.SmallestSeqNum <= newest && (unknown || t.TableStats.NumDeletions > 0)
		})
		if i < 0 {
			return nil
		}
		key := slices.Clip(upper[i].Smallest.UserKey)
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
