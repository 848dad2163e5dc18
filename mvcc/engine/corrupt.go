package engine

import (
	"errors"
	"fmt"
	"math"
	"syscall"

	"github.com/cockroachdb/pebble/v2"

	"braid/mvcc"
)

// isCorrupt reports whether err shows that a file does not hold what was written.
func isCorrupt(err error) bool {
	return errors.Is(err, mvcc.ErrCorrupt) || pebble.IsCorruptionError(err) || errors.Is(err, errBadKey) || errors.Is(err, errBadValue)
}

// markCorrupt adds mvcc.ErrCorrupt to a read error that damage or an unreadable sector caused.
func markCorrupt(err error) error {
	if err == nil || errors.Is(err, mvcc.ErrCorrupt) || !isCorrupt(err) && !errors.Is(err, syscall.EIO) {
		return err
	}
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		err = info.Details // without the line break of Pebble's wrapper
	}
	return fmt.Errorf("%w: %w", mvcc.ErrCorrupt, err)
}

// finish closes the iterator of a read that ended with err, and reports damage. Every read of values must use it,
// because Pebble has no event for a damaged blob block.
func (r reader) finish(it *pebble.Iterator, err error) error {
	if it == nil {
		return err
	}
	switch closeErr := markCorrupt(it.Close()); {
	case err == nil && closeErr == nil:
		return nil
	case errors.Is(closeErr, mvcc.ErrCorrupt):
		err = closeErr
	case isCorrupt(err): // an I/O error here may be the caller's own
		err = markCorrupt(err)
	default:
		return errors.Join(err, closeErr)
	}
	if r.reportTo != nil {
		r.reportTo.corrupt(err)
	}
	return err
}

// corrupt reports damage. Concurrent callers wait for OnCorrupt, so it precedes every failure that the damage causes.
func (e *Engine) corrupt(err error) {
	if e.o.TolerateCorruption {
		return
	}
	err = markCorrupt(err)
	if e.o.OnCorrupt != nil {
		e.corruptOnce.Do(func() { e.o.OnCorrupt(err) })
	}
	e.fail(err)
}

// detectCorruption routes all of Pebble's signs of damage to corrupt.
func (e *Engine) detectCorruption(po *pebble.Options) {
	events := po.EventListener
	otherError := events.BackgroundError
	events.BackgroundError = func(err error) {
		if isCorrupt(err) {
			e.corrupt(fmt.Errorf("engine: background work: %w", err))
		} else {
			otherError(err)
		}
	}
	reads := &readGuard{FS: po.FS}
	events.DataCorruption = func(i pebble.DataCorruptionInfo) {
		reads.noteFailure(i.Path, i.Details)
		e.corrupt(fmt.Errorf("engine: damaged file %s: %w", i.Path, i.Details))
	}
	guard := &blobGuard{FS: reads, onCorrupt: e.corrupt}
	po.FS = guard
	events.BlobFileRewriteBegin = func(i pebble.BlobFileRewriteInfo) {
		guard.beginRewrite(guard.PathJoin(e.o.Dir, i.Input.DiskFileNum.String()+blobSuffix))
	}
	if e.o.TolerateCorruption { // both would retry a damaged file without a pause
		po.DisableAutomaticCompactions, po.DisableTableStats = true, true
		po.L0StopWritesThreshold = math.MaxInt32 // no compaction would end the stall
	}
}
