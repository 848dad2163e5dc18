package wal

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"go.uber.org/zap"
)

// linkCheckEvery is how long an idle log can miss its deletion. It is the default election timeout.
const linkCheckEvery = time.Second

// Gone returns the proof that the log, or a directory given to WatchDir, was deleted while it was open, or nil. From
// then on the log acknowledges nothing, as on a disk that has stalled for good, but can be read. It does not call
// OnFatal, because the open files may be the last copy of the data. Gone does not block.
func (l *Log) Gone() error {
	if err := l.gone.Load(); err != nil {
		return *err
	}
	return nil
}

// WatchDir makes the log count as gone once dir is deleted. It is for data without which the log is of no use.
func (l *Log) WatchDir(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return fmt.Errorf("wal: %w", err)
	}
	file := newOSFile(f)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.watched = append(l.watched, file)
	return nil
}

// linkLoop finds the deletions that the writer does not: those of older segments, and those while it is idle.
func (l *Log) linkLoop() {
	tick := time.NewTicker(linkCheckEvery)
	defer tick.Stop()
	for {
		select {
		case <-l.wrote:
			return
		case <-tick.C:
		}
		if err := l.checkLinks(); err != nil {
			l.o.Logger.Warn("failed to check whether the WAL was deleted", zap.Error(err))
		}
	}
}

// checkLinks looks for a deleted file among those that a restart would need.
func (l *Log) checkLinks() error {
	l.mu.Lock()
	segs, dirs := slices.Clone(l.segs), slices.Clone(l.watched)
	l.mu.Unlock()
	var errs []error
	for _, s := range segs {
		deleted, err := unlinked(s.file)
		if (deleted || err != nil) && l.freedMeanwhile(s) {
			continue // the log removes such segments itself
		}
		if deleted {
			l.setGone(l.path(segmentName(s.num)))
		}
		errs = append(errs, err)
	}
	for _, dir := range dirs {
		deleted, err := dir.Unlinked()
		if deleted {
			l.setGone(dir.Name())
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (l *Log) freedMeanwhile(s *segment) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return s.dead
}

// checkHead runs between a batch's sync and its acknowledgement. An error proves nothing, and linkLoop reports it.
func (l *Log) checkHead() {
	if deleted, err := unlinked(l.w.head.file); err == nil && deleted {
		l.setGone(l.path(segmentName(l.w.head.num)))
	}
}

func (l *Log) setGone(path string) {
	err := fmt.Errorf("%s was deleted while in use", path)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.gone.CompareAndSwap(nil, &err)
	l.wake.Signal()
}

// failUnlessGone handles an error of the writer. Creating a segment fails in a deleted directory.
func (l *Log) failUnlessGone(err error) {
	checkErr := l.checkLinks()
	if l.Gone() == nil {
		l.fail(errors.Join(err, checkErr))
	}
}

func unlinked(f File) (bool, error) {
	if d, ok := f.(unlinkDetector); ok {
		return d.Unlinked()
	}
	return false, nil
}
