package raftstore

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
	"braid/raftstore/standing"
)

// The waits of package standing, in election timeouts.
const blockedTimeouts, doublingsMax = 3, 6

// sickGroup is three replicas, of which 1 leads at first and has proposed an entry.
type sickGroup struct {
	*env
	loses     []uint64 // replicas whose appends are lost
	stepDowns int
}

// newSickGroup loses the appends of some replicas. With evidence, their transports know that.
func newSickGroup(t *testing.T, seed uint64, evidence bool, loses ...uint64) *sickGroup {
	s := &sickGroup{env: electedEnv(t, seed), loses: loses}
	for id, n := range s.nodes {
		n.g.cfg.Blocked = func(raftid.StoreID) bool { return evidence && slices.Contains(s.loses, id) }
		n.g.cfg.SteppedDown = func(bool) { s.stepDowns++ }
	}
	s.nodes[1].toy.queue, s.nodes[1].in.Work = []string{"a"}, true
	return s
}

func (s *sickGroup) pass(timeouts int) {
	for range timeouts * s.nodes[2].g.cfg.ElectionTicks {
		for _, id := range s.ids() {
			if n := s.nodes[id]; n.g != nil {
				n.in.Ticks = 1
				n.turn()
			}
		}
		const exchanges = 8 // of an election and its first commit
		for range exchanges {
			s.net = slices.DeleteFunc(s.net, func(m envMessage) bool { return m.m.GetType() == raftpb.MsgApp && slices.Contains(s.loses, m.from) })
			s.deliver()
			for _, id := range s.ids() {
				if n := s.nodes[id]; n.g != nil {
					n.disk.Flush(-1)
					n.turn()
				}
			}
		}
		s.out.Reset()
	}
}

// workingLeader returns the leader that has committed its whole log, or zero.
func (s *sickGroup) workingLeader() uint64 {
	for id, n := range s.nodes {
		if n.g != nil && n.g.state == raft.StateLeader && n.g.committed == n.g.last {
			return id
		}
	}
	return 0
}

func TestBlockedLeaderStepsDown(t *testing.T) {
	for seed := range uint64(20) {
		s := newSickGroup(t, seed, true, 1)
		s.pass(blockedTimeouts + 1)
		if leader := s.workingLeader(); leader < 2 || s.stepDowns != 1 {
			t.Fatalf("seed %d: replica %d leads after %d step-downs", seed, leader, s.stepDowns)
		}
		term := s.nodes[2].g.term
		s.pass(30)
		if s.nodes[2].g.term != term || s.workingLeader() < 2 {
			t.Fatalf("seed %d: term %d was followed by %d", seed, term, s.nodes[2].g.term)
		}
	}
}

// Under overload or with slow disks, commits are late too, and the transport has no complaint.
func TestLateCommitAloneMovesNoLeader(t *testing.T) {
	s := newSickGroup(t, 1, false, 1)
	s.pass(50)
	if g := s.nodes[1].g; g.state != raft.StateLeader || g.term != 11 {
		t.Errorf("replica 1 is %v in term %d", g.state, g.term)
	}
}

func TestLastChoiceStepsDownOnlyIfLate(t *testing.T) {
	for _, late := range []bool{false, true} {
		s := newSickGroup(t, 1, false)
		if late {
			s.loses = []uint64{1}
		}
		s.setStandings(standingsOf{1: standing.LastChoice})
		s.pass(6)
		if leader := s.workingLeader(); leader == 0 || (leader != 1) != late {
			t.Errorf("late %v: replica %d leads", late, leader)
		}
	}
}

func TestStepDownsComeToRestIfAllAreBlocked(t *testing.T) {
	s := newSickGroup(t, 1, true, 1, 2, 3)
	s.pass(600)
	before := s.stepDowns
	s.pass(400)
	if n := s.stepDowns - before; before == 0 || n > 400/(blockedTimeouts<<doublingsMax)+2 {
		t.Errorf("%d step-downs, and then %d more", before, n)
	}
	s.loses = nil
	s.pass(3)
	if s.workingLeader() == 0 {
		t.Error("nobody leads after the fault")
	}
}

// standingsOf gives the stores that it lists a standing other than normal.
type standingsOf map[raftid.StoreID]standing.Standing

// viewOf implements Standings for one store.
type viewOf struct {
	self raftid.StoreID
	all  standingsOf
}

func (v viewOf) Standing(store raftid.StoreID) standing.Standing { return v.all[store] }
func (v viewOf) LocalIsLastChoice() bool                         { return v.all[v.self] == standing.LastChoice }

// setStandings tells all replicas the same.
func (s *sickGroup) setStandings(standings standingsOf) {
	for id, n := range s.nodes {
		if n.g != nil {
			n.g.cfg.Standings = viewOf{raftid.StoreID(id), standings}
			n.g.cfg.Alive = func(store raftid.StoreID) bool { return standings[store] != standing.Down }
		}
	}
}

func TestLastChoiceLeadsOnlyIfNoOtherCanAndThenAtOnce(t *testing.T) {
	for seed := range uint64(20) {
		for _, aloneCurrent := range []bool{false, true} {
			last, other := 2+seed%2, 3-seed%2
			s := newSickGroup(t, seed, false)
			s.cut[other] = aloneCurrent
			s.nodes[1].turn()
			s.settle()
			s.cut[other] = false
			s.runLines("crash 1")
			s.setStandings(standingsOf{1: standing.Down, raftid.StoreID(last): standing.LastChoice})
			s.nodes[2].in.Down, s.nodes[3].in.Down = []raftid.StoreID{1}, []raftid.StoreID{1}
			want := other
			if aloneCurrent {
				want = last
			}
			s.pass(1)
			if got := s.workingLeader(); got != want {
				t.Errorf("seed %d: replica %d leads after one election timeout, want %d", seed, got, want)
			}
		}
	}
}

func TestLastChoiceDoesNotWinByNoticingLast(t *testing.T) {
	for seed := range uint64(20) {
		last, other := 2+seed%2, 3-seed%2
		s := newSickGroup(t, seed, false)
		s.nodes[1].turn()
		s.settle()
		s.runLines("crash 1")
		s.setStandings(standingsOf{1: standing.Down, raftid.StoreID(last): standing.LastChoice})
		for _, id := range []uint64{other, last} {
			s.nodes[id].in.Down = []raftid.StoreID{1}
			s.nodes[id].turn()
			s.settle()
		}
		if got := s.workingLeader(); got != other {
			t.Errorf("seed %d: replica %d leads once both have noticed, want %d", seed, got, other)
		}
	}
}

func TestCandidateAsksAgainWhenAVoterReturns(t *testing.T) {
	s := newSickGroup(t, 1, false)
	s.nodes[1].turn()
	s.settle()
	s.runLines("crash 1", "crash 3")
	s.setStandings(standingsOf{1: standing.Down, 3: standing.Down})
	survivor := s.nodes[2]
	survivor.in.Down = []raftid.StoreID{1}
	survivor.turn()
	s.settle()
	s.runLines("restart 3")
	s.setStandings(standingsOf{1: standing.Down, 3: standing.CatchingUp})
	survivor.in.Up = true
	survivor.turn()
	s.settle()
	if got := s.workingLeader(); got != 2 {
		t.Errorf("without a tick since the return, replica %d leads", got)
	}
}

func TestTransferEndsWhenItsTargetGoesDown(t *testing.T) {
	for down, want := range map[raftid.StoreID]raftid.ReplicaID{2: 3, 3: 0} {
		leader := electedEnv(t, 1).nodes[1]
		leader.in.Transfer = 3
		leader.turn()
		leader.in.Down = []raftid.StoreID{down}
		leader.turn()
		if got := leader.g.Transferee(); got != want {
			t.Errorf("with store %v down, the leader transfers to %d, want %d", down, got, want)
		}
	}
}

func TestLeaderStaysIfTheOthersCanElectNobody(t *testing.T) {
	for _, blocked := range []bool{false, true} {
		s := newSickGroup(t, 1, blocked, 1)
		s.runLines("crash 3")
		s.setStandings(standingsOf{1: standing.LastChoice, 3: standing.Down})
		s.pass(30)
		if g := s.nodes[1].g; g.state != raft.StateLeader || s.stepDowns > 0 {
			t.Errorf("blocked %v: replica 1 is %v after %d step-downs", blocked, g.state, s.stepDowns)
		}
	}
}

func TestVotersKeepUp(t *testing.T) {
	for _, tc := range []struct {
		name    string
		down    bool // replica 3
		cut     []uint64
		entries int
		want    bool
	}{
		{"all are current", false, nil, 200, true},
		{"one is far away", false, []uint64{3}, distantLagMax, true},
		{"one catches up", false, []uint64{3}, distantLagMax + 1, false},
		{"one is down", true, []uint64{3}, 1, false},
		{"no quorum is current", false, []uint64{2, 3}, keepUpLagMax + 1, false},
	} {
		e := electedEnv(t, 1)
		leader := e.nodes[1]
		leader.g.cfg.Alive = func(s raftid.StoreID) bool { return s != 3 || !tc.down }
		for _, id := range tc.cut {
			e.cut[id] = true
		}
		for range tc.entries {
			leader.toy.queue, leader.in.Work = []string{"a"}, true
			leader.turn()
			e.settle()
		}
		if got := leader.g.VotersKeepUp(); got != tc.want {
			t.Errorf("%s: got %v", tc.name, got)
		}
	}
}

func TestLateAppendsDoNotPostponeTheElection(t *testing.T) {
	s := newSickGroup(t, 1, true, 1)
	s.nodes[1].turn()
	late := s.net
	s.net = nil
	for _, id := range []uint64{2, 3} {
		s.send(1, id, nil, &Control{Kind: ControlResigned, From: 1, To: raftid.ReplicaID(id), Term: 11})
	}
	s.deliver()
	s.net = late
	s.deliver()
	for _, id := range []uint64{2, 3} {
		if g := s.nodes[id].g; g.lead != raft.None || len(late) == 0 {
			t.Errorf("replica %d follows %d after %d late messages", id, g.lead, len(late))
		}
	}
}

// On a narrow link, responses to heartbeats keep arriving while the first probe is still on its way.
func TestRepeatedProbeCarriesNoEntries(t *testing.T) {
	s := newSickGroup(t, 1, false, 1)
	leader := s.nodes[1]
	leader.in.Unreachable = []raftid.ReplicaID{2}
	s.pass(1)
	s.net = nil
	response := &raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: new(leader.g.term)}
	leader.in.AddMessage(2, response)
	leader.turn()
	if len(s.net) != 1 || s.net[0].m.GetType() != raftpb.MsgApp || len(s.net[0].m.GetEntries()) > 0 {
		t.Fatalf("the leader has sent %v; want one empty append", s.net)
	}
	s.loses = nil
	s.pass(1)
	if got := s.nodes[2].g.last; got != leader.g.last {
		t.Errorf("the follower's log ends at %d, and the leader's at %d", got, leader.g.last)
	}
}
