package raftstore

import (
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
)

func TestCopiesThatAQuorumNeedsGoFirst(t *testing.T) {
	// Groups 1 and 2 have their quorum. The size of the others falls with their id.
	c := copySlots{patience: time.Second, waiting: map[raftid.GroupID]waitingCopy{}}
	left, now := []raftid.GroupID{1, 2, 3, 4, 5}, time.Time{}
	var order []raftid.GroupID
	for range len(left) + 1 {
		left = slices.DeleteFunc(left, func(id raftid.GroupID) bool {
			granted := c.acquire(id, min(copyNeed(id-1), forQuorum), 100-uint64(id), now)
			if granted {
				order = append(order, id)
			}
			return granted
		})
		c.release()
	}
	if want := []raftid.GroupID{5, 4, 3, 1, 2}; !slices.Equal(order, want) {
		t.Errorf("got %v, want %v", order, want)
	}
}

func TestGroupThatHasStoppedAskingHoldsNoSlot(t *testing.T) {
	c, now := copySlots{patience: time.Second, waiting: map[raftid.GroupID]waitingCopy{}}, time.Time{}
	const size = 1
	c.acquire(1, forQuorum, size, now)
	c.release()
	if c.acquire(2, forLearner, size, now.Add(time.Second)) {
		t.Error("a group has lost its place within the patience")
	}
	if !c.acquire(2, forLearner, size, now.Add(2*time.Second)) {
		t.Error("a free slot is kept for a group that no longer asks")
	}
}

func TestCopiesForVotersAreListedWhileTheyAwaitASlot(t *testing.T) {
	var s Store
	s.out.copySlots = copySlots{patience: time.Hour, waiting: map[raftid.GroupID]waitingCopy{}}
	s.out.acquire(1, forVoter, 0, time.Now())
	s.out.acquire(2, forQuorum, 1, time.Now())
	s.out.acquire(3, forLearner, 0, time.Now())
	copies := s.Copies()
	if len(copies) != 2 || !slices.Contains(copies, Copy{Group: 1}) || !slices.Contains(copies, Copy{Group: 2, Blocks: true}) {
		t.Errorf("the copies are %+v", copies)
	}
}
