package engine

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// The shares of dead values that Reclaim leaves in blob files.
const (
	blobGarbageReclaimed = 0.1
	blobGarbageThorough  = 0.01
)

const blobRewritePause = time.Minute

// relaxedDepthFactor raises the blob reference depth while rewriting values in key order would be wasted: while most
// bytes are in large values, and for movingFor after an import or drop. Each of those flushes, and so adds a small blob
// file. During a rebalance, the usual depth would be reached every few moves.
const (
	relaxedDepthFactor = 4
	movingFor          = time.Minute
)

// blobRewrites steers Pebble's rewriting of blob files, which copies the live values of one file at a time.
//
// Pebble repeats a rewrite at once if it failed, or if it freed nothing because a table that an excise has cut keeps
// all its values. Rewrites then pause; Reclaim replaces such tables and resumes them.
type blobRewrites struct {
	sync.Mutex
	target      float64 // replaces the policy's garbage ratio, unless zero
	pausedUntil time.Time
	failure     error                     // that caused the pause
	movedAt     atomic.Pointer[time.Time] // of the last import or drop
}

func (b *blobRewrites) resume(target float64) {
	b.Lock()
	defer b.Unlock()
	b.target, b.pausedUntil, b.failure = target, time.Time{}, nil
}

func (b *blobRewrites) state() (target float64, paused bool, failure error) {
	b.Lock()
	defer b.Unlock()
	return b.target, time.Now().Before(b.pausedUntil), b.failure
}

func (e *Engine) valuePolicy() pebble.ValueSeparationPolicy {
	p := valuesApart
	if target, paused, _ := e.Reclaimer.blobs.state(); paused {
		p.TargetGarbageRatio = 1
	} else if target > 0 {
		p.TargetGarbageRatio = target
	}
	movedAt := e.Reclaimer.blobs.movedAt.Load()
	if e.mix.mostlyLarge() || movedAt != nil && time.Since(*movedAt) < movingFor {
		p.MaxBlobReferenceDepth *= relaxedDepthFactor
	}
	if e.spaceIsShort() {
		p.MaxBlobReferenceDepth = math.MaxInt32 // LSM compactions copy only keys
	}
	if e.Reclaimer.separation.running() {
		p.MaxBlobReferenceDepth = 0
	}
	return p
}

func (e *Engine) onBlobRewrite(i pebble.BlobFileRewriteInfo) {
	if i.Err == nil {
		e.rewritten.Add(int64(i.Output.Size))
	}
	if i.Err == nil && i.Output.ValueSize < i.Input.ValueSize || errors.Is(i.Err, pebble.ErrCancelledCompaction) {
		return
	}
	e.Reclaimer.blobs.Lock()
	defer e.Reclaimer.blobs.Unlock()
	e.Reclaimer.blobs.pausedUntil, e.Reclaimer.blobs.failure = time.Now().Add(blobRewritePause), i.Err
}

// rewriteBlobs returns when few dead values are left in blob files, or no more can be freed.
func (r *Reclaimer) rewriteBlobs(ctx context.Context, thorough bool) error {
	target := blobGarbageReclaimed
	if thorough {
		target = blobGarbageThorough
	}
	r.blobs.resume(target)
	defer r.blobs.resume(0)
	for retried := false; ; {
		if m := &r.db.Metrics().BlobFiles; float64(m.ValueSize-min(m.ValueSize, m.ReferencedValueSize))/float64(max(m.ValueSize, 1)) <= target {
			return nil
		}
		if _, paused, err := r.blobs.state(); paused && retried {
			return err
		} else if paused { // that rewrite may have begun before its tables were replaced
			retried = true
			r.blobs.resume(target)
		}
		// Closing a snapshot makes Pebble look for work, and writes nothing.
		if err := errors.Join(r.db.NewSnapshot().Close(), r.pause(ctx)); err != nil {
			return err
		}
	}
}
