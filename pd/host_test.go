package pd

import (
	"errors"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
)

var allocID = order.Event{Kind: order.EventAllocIDs, N: 1}

// TestMovesDoNotStallClients replaces every voter, the leader included.
func TestMovesDoNotStallClients(t *testing.T) {
	for _, voters := range []int{1, 3} {
		w := newWorld(t, voters, 2*voters, Limits{})
		for _, old := range w.stores[:voters] {
			replica := old.host.Replica()
			w.move(old.id, old.id+raftid.StoreID(voters), func() {
				for _, s := range w.stores {
					began := w.now
					w.check(s.propose(allocID))
					if took := w.now - began; took > time.Second {
						t.Errorf("store %s waited %v in %v", s.id, took, s.host.Group())
					}
				}
			})
			w.until("the old replica's removal", func() bool { return old.group == nil && old.host.logEmpty() })
			var err error
			replica.Propose(allocID, func(_ order.EventResult, e error) { err = e })
			if _, ok := errors.AsType[*order.NotLeaderError](err); !ok {
				t.Errorf("a destroyed replica responded with %v", err)
			}
		}
	}
}

// TestMovesSurviveRestarts restarts all stores after each step, with a table from before the move.
func TestMovesSurviveRestarts(t *testing.T) {
	for _, every := range []uint64{1, 0} {
		w := newWorld(t, 1, 2, Limits{CheckpointEvery: every})
		for _, from := range []raftid.StoreID{1, 2, 1} {
			table := w.table()
			w.move(from, 3-from, func() {
				for _, s := range w.stores {
					s.table = table
					s.restart()
				}
				w.check(w.stores[2-from].propose(allocID))
			})
		}
	}
}

func TestSleeperFindsPD(t *testing.T) {
	for _, oldVotersRun := range []bool{true, false} {
		for _, sleeper := range []int{0, 6} { // with and without a replica
			w := newWorld(t, 3, 7, Limits{})
			s := w.stores[sleeper]
			s.down = true
			for from := range raftid.StoreID(3) {
				w.move(from+1, from+4, w.tick)
			}
			if !oldVotersRun {
				for _, old := range w.stores[:3] {
					old.down = true
				}
				s.table = w.table() // from a peer (N5)
			}
			s.restart()
			w.check(s.propose(allocID))
			w.until("the new table", func() bool { return s.host.Group().Epoch == w.table().PD.Epoch && s.host.logEmpty() })
		}
	}
}

// TestReplicaReplacedWhileDown: the store's old log must not pass for the new replica's, and an older table
// must neither revive the old replica nor destroy the new one.
func TestReplicaReplacedWhileDown(t *testing.T) {
	w := newWorld(t, 3, 4, Limits{CheckpointEvery: 1})
	s, listed := w.stores[0], w.table()
	s.down = true
	w.move(1, 4, w.tick)
	unlisted := w.table()
	w.change(pdpb.AddLearner, 1, 0)
	s.table = w.table()
	s.restart()
	if s.host.id != 5 || s.host.Replica() != nil || !s.host.logEmpty() {
		t.Fatalf("started as %v", s.group.Status())
	}
	s.log.Flush(-1)
	s.table = listed
	if s.restart(); s.group != nil {
		t.Fatalf("revived %v", s.group.Status())
	}
	w.change(pdpb.EnterJoint, 1, 0)
	s.table = unlisted
	if s.restart(); s.host.id != 5 || s.host.Replica() == nil {
		t.Fatal("lost the new replica")
	}
}

func TestSharedFsyncEndsBeforeSecondMember(t *testing.T) {
	w := newWorld(t, 1, 1, Limits{})
	s := w.stores[0]
	expect := func(when string, active, ordered bool) {
		t.Helper()
		if s.host.SharedFsync() != active || s.walOrdered != ordered {
			t.Fatalf("%s: active %t, WAL ordered %t", when, s.host.SharedFsync(), s.walOrdered)
		}
	}
	add := pdpb.Command{Kind: pdpb.AddMember, Member: 2, PeerURLs: w.boot.Stores[0].PeerURLs, Learner: true, LearnersMax: 1}
	if err := s.propose(tableCommand(add)); !errors.Is(err, pdpb.RefusedPeerURLExists) {
		t.Fatal(err)
	}
	expect("after a refusal", true, true)

	add.PeerURLs = []string{"http://peer2"}
	for _, synced := range []bool{false, true} {
		s.diskPaused = true
		s.client.ProposeFunc(tableCommand(add), func(order.EventResult, error) {})
		w.tick()
		expect("before the addition is durable", false, true)
		if synced {
			s.log.Flush(-1)
		}
		s.restart()
		expect("before replay", false, false)
		w.check(s.propose(allocID))
		expect("after replay", !synced, !synced)
	}

	w.check(s.propose(tableCommand(pdpb.Command{Kind: pdpb.RemoveMember, Member: 2})))
	if len(w.table().Members) > 1 {
		w.check(s.propose(tableCommand(pdpb.Command{Kind: pdpb.FinishRemoval, Member: 2})))
	}
	s.restart()
	w.check(s.propose(allocID))
	expect("restarted as the only member", true, true)
	add.Member = 3
	w.check(s.propose(tableCommand(add)))
	expect("after the addition", false, false)
}
