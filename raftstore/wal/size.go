package wal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
)

// barrier asks the writer for a batch, even an empty one.
type barrier struct {
	rotate bool // begin a new segment with it
	done   chan struct{}
}

// Trim returns the disk space of dead records: it moves the live ones to small new segments and removes the others.
// It leaves a log that is mostly live as it is. It must not run beside Close or another Trim.
func (l *Log) Trim(ctx context.Context) error {
	if s := l.Stats(); s.DiskBytes <= 2*(s.LiveBytes+l.o.FirstSegmentBytes) {
		return nil
	}
	// The first rotation uses up the segment that was prepared at the old size.
	for range 2 {
		l.nextBytes.Store(l.o.FirstSegmentBytes)
		if err := l.await(ctx, true); err != nil {
			return err
		}
	}
	s := l.Stats()
	for num := s.Oldest; num < s.Head && ctx.Err() == nil; num++ {
		ok, err := l.moveOut(num)
		if err != nil {
			l.fail(err)
		}
		if !ok {
			return l.Err()
		}
	}
	// The first batch may still carry an older plan; see planOldest.
	if err := cmp.Or(l.await(ctx, false), l.await(ctx, false)); err != nil {
		return err
	}
	return l.trimSpares(0)
}

// await makes the writer take a turn, and waits for it.
func (l *Log) await(ctx context.Context, rotate bool) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	b := &barrier{rotate, make(chan struct{})}
	l.mu.Lock()
	l.barrier = b
	l.setDue()
	l.mu.Unlock()
	select {
	case <-b.done:
		return nil
	case <-l.wrote:
		return l.Err()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// prepareWithSpace is prepare for a disk that may be full: it settles for a small segment, and then waits.
func (l *Log) prepareWithSpace(num uint32) prepared {
	for {
		size := l.nextBytes.Load()
		p := l.prepare(num, size)
		if !noRoom(p.err) {
			return p
		}
		l.nextBytes.Store(l.o.FirstSegmentBytes)
		// A segment that is not needed yet is worth neither the reserve nor a wait; rotate asks again.
		if size == l.o.FirstSegmentBytes && (!l.waits.Load() || !l.o.AwaitSpace(size)) {
			return p
		}
	}
}

// writeBatch writes to the head. That needs new space if the batch is larger than the segment, or if the file system
// copies on write. Repeating it is safe: it covers no synced sector.
func (l *Log) writeBatch() error {
	for {
		_, err := l.w.head.file.WriteAt(l.w.buf, l.w.off)
		if !noRoom(err) || !l.o.AwaitSpace(int64(len(l.w.buf))) {
			return err
		}
	}
}

// removeUnreached removes the spares that are numbered above the next segment, last first. Recovery takes the files
// after a gap for the whole log, and replacing the next segment by one of another size would open a gap before them.
func (l *Log) removeUnreached() error {
	slices.SortFunc(l.spares, func(a, b *segment) int { return cmp.Compare(a.num, b.num) })
	for n := len(l.spares); n > 0 && l.spares[n-1].num > l.w.head.num+1; n-- {
		s := l.spares[n-1]
		l.spares = l.spares[:n-1]
		if err := errors.Join(l.remove(s), l.o.FS.SyncDir(l.dir)); err != nil {
			return fmt.Errorf("wal: removing a spare segment: %w", err)
		}
	}
	return nil
}

func (l *Log) remove(s *segment) error {
	l.diskBytes.Add(-s.size)
	return errors.Join(s.file.Close(), l.o.FS.Remove(l.path(segmentName(s.num))))
}
