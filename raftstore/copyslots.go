package raftstore

import (
	"time"

	"braid/internal/raftid"
)

// copySlots bounds a store's outgoing snapshots, and decides who gets a free slot: first the groups that have no quorum
// without their copy, and the smallest of those first, so that most regions serve again soonest (K11). Raft asks again at
// each heartbeat, so nobody is called back.
type copySlots struct {
	free int
	// patience is how long a group keeps its place without asking again.
	patience time.Duration
	// waiting are the groups that have been refused. Only those without a quorum keep a place.
	waiting map[raftid.GroupID]waitingCopy
}

type waitingCopy struct {
	lacksQuorum bool
	bytes       uint64
	asked       time.Time
}

// acquire reports whether a group may send a snapshot now. A group that waits keeps the size with which it first asked.
func (c *copySlots) acquire(group raftid.GroupID, lacksQuorum bool, bytes uint64, now time.Time) bool {
	if own := c.waiting[group]; own.lacksQuorum {
		bytes = own.bytes
	}
	delete(c.waiting, group)
	if c.free > 0 && c.ahead(lacksQuorum, bytes, now) < c.free {
		c.free--
		return true
	}
	c.waiting[group] = waitingCopy{lacksQuorum, bytes, now}
	return false
}

// ahead counts the waiting groups that come before one, and forgets those that have stopped asking.
func (c *copySlots) ahead(lacksQuorum bool, bytes uint64, now time.Time) (groups int) {
	for id, w := range c.waiting {
		switch {
		case now.Sub(w.asked) > c.patience:
			delete(c.waiting, id)
		case w.lacksQuorum && (!lacksQuorum || w.bytes < bytes):
			groups++
		}
	}
	return groups
}

func (c *copySlots) release() { c.free++ }
