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
	// waiting are the groups that have been refused a copy for a voter. Only those without a quorum keep a place.
	waiting map[raftid.GroupID]waitingCopy
}

// copyNeed says who waits for a group's copy.
type copyNeed uint8

const (
	forLearner copyNeed = iota
	forVoter
	forQuorum
)

type waitingCopy struct {
	need  copyNeed
	bytes uint64
	asked time.Time
}

// acquire reports whether a group may send a snapshot now. A group that waits keeps the size with which it first asked.
func (c *copySlots) acquire(group raftid.GroupID, need copyNeed, bytes uint64, now time.Time) bool {
	if own := c.waiting[group]; own.need == forQuorum {
		bytes = own.bytes
	}
	delete(c.waiting, group)
	if c.free > 0 && c.ahead(need == forQuorum, bytes, now) < c.free {
		c.free--
		return true
	}
	if need != forLearner {
		c.waiting[group] = waitingCopy{need, bytes, now}
	}
	return false
}

// ahead counts the waiting groups that come before one, and forgets those that have stopped asking.
func (c *copySlots) ahead(lacksQuorum bool, bytes uint64, now time.Time) (groups int) {
	for id, w := range c.waiting {
		switch {
		case now.Sub(w.asked) > c.patience:
			delete(c.waiting, id)
		case w.need == forQuorum && (!lacksQuorum || w.bytes < bytes):
			groups++
		}
	}
	return groups
}

func (c *copySlots) release() { c.free++ }
