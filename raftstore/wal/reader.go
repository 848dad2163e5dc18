package wal

import (
	"errors"
	"fmt"

	"braid/internal/raftid"
)

// Reader gives offline tools access to a log without changing its files.
type Reader struct{ l *Log }

// OpenReader reads the log in dir with the checks of Open. It takes no lock: the caller must keep
// writers away until Close.
func OpenReader(dir string, o Options) (*Reader, error) {
	if o.FS == nil {
		o.FS = readOnlyFS{osFS{Dir: byPath{}}}
	}
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	l := &Log{dir: dir, o: o, groups: map[raftid.GroupID]*GroupLog{}, closing: true}
	segs, err := l.openSegments()
	if err == nil && len(segs) == 0 {
		err = fmt.Errorf("wal: %s has no segments", dir)
	}
	if err == nil {
		_, err = l.load(segs)
	}
	if err != nil {
		return nil, errors.Join(err, l.closeSegments())
	}
	return &Reader{l}, nil
}

// Groups is Log.Groups.
func (r *Reader) Groups() []raftid.GroupID { return r.l.Groups() }

// Group is Log.Group. The result must not be appended to.
func (r *Reader) Group(id raftid.GroupID) *GroupLog { return r.l.Group(id) }

// Destroyed is Log.Destroyed.
func (r *Reader) Destroyed(id raftid.GroupID) []raftid.ReplicaID { return r.l.Destroyed(id) }

// Close closes the files.
func (r *Reader) Close() error { return r.l.closeSegments() }
