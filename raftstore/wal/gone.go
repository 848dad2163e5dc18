package wal

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
)

// Gone returns the proof that the log, or data without which it is of no use, was deleted while it was open, or nil.
// From then on the log acknowledges nothing, as on a disk that has stalled for good, but can be read. It does not call
// OnFatal, because the open files may be the last copy of the data. Gone does not block.
func (l *Log) Gone() error {
	if err := l.gone.Load(); err != nil {
		return *err
	}
	return nil
}

// SetGone records that a file which a restart would need is missing.
func (l *Log) SetGone(path string) {
	err := fmt.Errorf("%s was deleted while in use", path)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.gone.CompareAndSwap(nil, &err)
	l.wake.Signal()
}

// FindMissing returns the path of a segment that the log needs and that someone has deleted, or "". The writer itself
// checks only the segment that it has just written. An error proves nothing. FindMissing waits for the disk.
func (l *Log) FindMissing() (string, error) {
	l.mu.Lock()
	segs := slices.Clone(l.segs)
	l.mu.Unlock()
	var errs []error
	for _, s := range segs {
		path := l.path(segmentName(s.num))
		switch _, err := l.o.FS.Inode(path); {
		case err == nil, l.freedMeanwhile(s): // the log renames and removes such segments itself
		case errors.Is(err, fs.ErrNotExist):
			return path, nil
		default:
			errs = append(errs, err)
		}
	}
	return "", errors.Join(errs...)
}

func (l *Log) freedMeanwhile(s *segment) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return s.dead
}

// headName is the name under which a restart will look for the segment that is being written.
type headName struct {
	path  string
	inode uint64 // to which it led last
}

// noteHead follows each change of the head.
func (l *Log) noteHead() {
	name := &l.w.name
	name.path = l.path(segmentName(l.w.head.num))
	name.inode, _ = l.o.FS.Inode(name.path) // after an error, checkHead finds the number by the content
}

// checkHead runs between a batch's sync and its acknowledgement, and checks that a restart would find the batch. Some
// file systems change inode numbers by themselves, so the content decides whether another number is another file.
// Other errors prove nothing, and FindMissing reports them.
func (l *Log) checkHead() {
	name := &l.w.name
	inode, err := l.o.FS.Inode(name.path)
	if err == nil && inode == name.inode {
		return
	}
	found := false
	if err == nil {
		found, err = l.holdsBatch(name.path)
	}
	switch {
	case found:
		name.inode = inode
	case err == nil, errors.Is(err, fs.ErrNotExist):
		l.SetGone(name.path)
	}
}

// holdsBatch reports whether the file at path has the header of the batch that was just written.
func (l *Log) holdsBatch(path string) (bool, error) {
	f, err := l.o.FS.Open(path)
	if err != nil {
		return false, err
	}
	header := make([]byte, batchHeaderBytes)
	err = readFull(f, header, l.w.off)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = nil
	}
	return bytes.Equal(header, l.w.buf[:batchHeaderBytes]), errors.Join(err, f.Close())
}

// failUnlessGone handles an error of the writer. Creating a segment fails in a deleted directory.
func (l *Log) failUnlessGone(err error) {
	missing, findErr := l.FindMissing()
	if missing != "" {
		l.SetGone(missing)
	}
	if l.Gone() == nil {
		l.fail(errors.Join(err, findErr))
	}
}
