package store

import (
	"cmp"
	"path/filepath"
	"sync/atomic"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/disk/diskspace"
)

// Space guards the node's disks.
type Space struct {
	Data, WAL    *diskspace.Guard // the same, unless the WAL has a file system of its own
	sampled      chan struct{}
	engineBytes  atomic.Int64 // cached, because a stalled engine cannot be asked
	segmentBytes int64
}

// Status describes the fuller disk, with the node's size on both.
func (s *Space) Status() diskspace.Status {
	status := s.fuller().Status()
	if s.WAL != s.Data {
		status.Physical = s.Data.Status().Physical + s.WAL.Status().Physical
	}
	return status
}

func (s *Space) fuller() *diskspace.Guard {
	if s.WAL.Status().Level > s.Data.Status().Level {
		return s.WAL
	}
	return s.Data
}

// OpenSpace measures the disks of a data directory, and fails if the node cannot start on them. A segmentBytes of zero
// follows the size of the WAL's disk.
func OpenSpace(cfg diskspace.Config, segmentBytes int64) (s *Space, err error) {
	s = &Space{sampled: make(chan struct{}, 1), segmentBytes: segmentBytes}
	dir := cfg.Dir
	cfg.Sampled = s.sampled
	s.Data, err = diskspace.New(cfg)
	s.WAL, cfg.Dir = s.Data, filepath.Join(dir, datadir.WALDir)
	if err == nil && diskspace.Separate(dir, cfg.Dir) {
		s.WAL, err = diskspace.New(cfg)
	}
	if err != nil {
		return nil, err
	}
	return s, s.Data.CheckStart(filepath.Join(dir, datadir.StateDir))
}

// SegmentBytes is the size of the WAL's segments.
func (s *Space) SegmentBytes() int64 { return cmp.Or(s.segmentBytes, s.WAL.Status().BufferBytes()) }

// UnflushedBytesMax bounds a memtable, whose content the WAL holds too.
func (s *Space) UnflushedBytesMax() int64 {
	return min(s.Data.Status().BufferBytes(), s.WAL.Status().BufferBytes())
}

// Wrote counts bytes written to the WAL. The engine will write them too.
func (s *Space) Wrote(bytes int) {
	if s.Data.Wrote(bytes); s.WAL != s.Data {
		s.WAL.Wrote(bytes)
	}
}

// SnapshotBytesMax is how much a snapshot for a client may take without causing NOSPACE. Once the disk is that full,
// a backup matters more.
func (s *Space) SnapshotBytesMax() (uint64, error) {
	st := s.Data.Sample()
	if st.Level != diskspace.Full {
		st.Available -= st.Headroom
	}
	return uint64(max(st.Available, 0)), nil
}
