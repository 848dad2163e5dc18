// Package diskspace keeps a node working while its disk fills. There are three lines of defence: the scheduler moves
// replicas away, NOSPACE stops growth while there is still headroom, and a reserve file is given up to writes that
// find the disk full all the same.
package diskspace

import (
	"cmp"
	"time"

	"braid/pd/placement"
)

const (
	headroomMax            = 1 << 30
	bufferMin, bufferMax   = 256 << 10, 64 << 20
	reserveMin, reserveMax = 4 << 20, 256 << 20
)

// Usage describes a file system. As in df, blocks that only root may use count for neither field.
// A Capacity of zero means that the file system does not report its size.
type Usage struct {
	Capacity, Available int64
	LacksInodes         bool
}

// Level says how close a disk is to being full.
type Level int

// The levels, in rising order.
const (
	OK      Level = iota
	Filling       // the scheduler moves replicas away
	Full          // NOSPACE
)

// Status is the state of a disk, in bytes.
type Status struct {
	Capacity, Available int64
	Headroom            int64 // the level is Full when less is available
	Reserve             int64 // the size of the reserve file
	Physical            int64 // the size of the node's WAL and engine
	Level               Level
	LacksInodes         bool // the level is Full for that reason alone
}

// assess classifies a disk. headroom is the operator's setting, or zero.
func assess(u Usage, headroom int64) Status {
	s := Status{Capacity: u.Capacity, Available: u.Available, Headroom: cmp.Or(headroom, defaultHeadroom(u.Capacity))}
	s.LacksInodes = u.LacksInodes && u.Available >= s.Headroom // XFS and ZFS derive free inodes from free blocks
	switch used, capacity := s.ForScheduler(); {
	case u.Capacity == 0:
	case u.Available < s.Headroom || s.LacksInodes:
		s.Level = Full
	case placement.DiskIsFilling(used, capacity):
		s.Level = Filling
	}
	return s
}

func defaultHeadroom(capacity int64) int64 { return min(capacity/10, headroomMax) }

// ForScheduler counts headroom beyond the default as used, so that replicas still move before NOSPACE.
func (s Status) ForScheduler() (used, capacity uint64) {
	if s.LacksInodes {
		return uint64(s.Capacity), uint64(s.Capacity)
	}
	available := max(0, s.Available-max(0, s.Headroom-defaultHeadroom(s.Capacity)))
	return uint64(s.Capacity - available), uint64(s.Capacity)
}

// BufferBytes bounds a memtable and a WAL segment, so that the headroom holds all unflushed data and an LSM compaction.
func (s Status) BufferBytes() int64 {
	if s.Capacity == 0 {
		return bufferMax
	}
	return min(max(s.Capacity/128, bufferMin), bufferMax) &^ (bufferMin - 1)
}

// TableBytes bounds the engine's tables, so that an LSM compaction fits into the reserve of a small disk and into the
// headroom of a large one.
func (s Status) TableBytes() int64 {
	if s.Capacity == 0 {
		return bufferMax
	}
	return min(max(s.Capacity/512, bufferMin/4), bufferMax)
}

// reserveFor returns what a node needs on a full disk: room to flush its WAL, and for tombstones and rewrites.
func reserveFor(capacity, wal, engine int64) int64 {
	return min(reserveMin+wal+engine/8, max(capacity/16, min(reserveMin, capacity/8)), reserveMax)
}

// nextReserve returns the size that the reserve file should have now. It ignores small differences, and takes at
// most half of what is available.
func (s Status) nextReserve(target int64) int64 {
	if missing := target - s.Reserve; missing < -target/4 || missing > target/8 && missing <= s.Available/2 {
		return target
	}
	return s.Reserve
}

// reserveKept returns the part of the reserve that rewrites leave for flushes and restarts. It is smaller while an
// operator reclaims space, because only a rewrite can end the shortage.
func reserveKept(target int64, reclaiming bool) int64 {
	if reclaiming {
		return target / 32
	}
	return target / 4
}

// allows decides on a write that can be abandoned. One that replaces other data may use most of the reserve; any
// other must not cause NOSPACE.
func (s Status) allows(bytes int64, temporary bool, kept int64) bool {
	if s.Capacity == 0 {
		return true
	}
	if temporary {
		return s.Available+s.Reserve-bytes >= kept
	}
	return bytes <= s.Spare()
}

// Spare returns the bytes that new replicas may take. It is negative on a disk that is near or below its headroom.
func (s Status) Spare() int64 {
	if s.LacksInodes {
		return -s.Headroom
	}
	return s.Available - s.Headroom - s.Headroom/8
}

const (
	quietBytes   = 1 << 20 // of WAL writes between two calls of Due
	trimBytesMin = 8 << 20
)

// TrimPolicy decides when to shrink the WAL unasked. A busy node would only grow it again.
type TrimPolicy struct {
	written int64 // at the last call
	tried   int64 // the WAL's size at the last trim, which may have freed nothing
}

// Due is called periodically with the bytes ever written to the WAL, its size, and the logical size of the data.
func (p *TrimPolicy) Due(written, wal, logical int64, short bool) bool {
	quiet := written-p.written < quietBytes
	if p.written = written; !quiet {
		p.tried = 0
	}
	if !quiet || wal < trimBytesMin || wal == p.tried || wal < logical && !short {
		return false
	}
	p.tried = wal
	return true
}

const (
	rewriteHold     = time.Minute
	rewriteBytesMin = 256 << 20
)

// HoldRewrite reports whether the engine should wait before it reclaims space. Replicas share blob files, so during
// a rebalance it would rewrite the same values after every move, and compete with the moves for the disk.
func HoldRewrite(sinceDrop time.Duration, engineBytes int64, short bool) bool {
	return sinceDrop < rewriteHold && engineBytes >= rewriteBytesMin && !short
}
