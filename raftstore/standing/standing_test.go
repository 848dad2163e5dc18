package standing

import (
	"math"
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
)

func TestStandings(t *testing.T) {
	normal, down := Member{Alive: true}, Member{}
	impaired, declared := Member{true, Claim{Impaired: true}}, Member{true, Claim{Declared: true}}
	for _, tc := range []struct {
		name    string
		members []Member
		want    []Standing
	}{
		{"one of each", []Member{normal, impaired, {true, Claim{CatchingUp: true, Impaired: true}}, down, normal}, []Standing{Normal, LastChoice, CatchingUp, Down, Normal}},
		{"all have lost power twice", []Member{impaired, impaired, impaired}, []Standing{Normal, Normal, Normal}},
		{"half are impaired", []Member{impaired, impaired, normal, normal}, []Standing{Normal, Normal, Normal, Normal}},
		{"another impaired member is down", []Member{impaired, {false, Claim{Impaired: true}}, normal}, []Standing{LastChoice, Down, Normal}},
		{"most are declared", []Member{declared, declared, normal}, []Standing{LastChoice, LastChoice, Normal}},
		{"all that run are declared", []Member{declared, declared, down}, []Standing{Normal, Normal, Down}},
		{"one is stopping", []Member{{true, Claim{Stopping: true}}, normal, normal}, []Standing{Down, Normal, Normal}},
		{"alone", []Member{{true, Claim{Impaired: true, Declared: true}}}, []Standing{Normal}},
	} {
		var got []Standing
		for _, m := range tc.members {
			got = append(got, Of(m, slices.Values(tc.members)))
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: got %v, want %v", tc.name, got, tc.want)
		}
	}
}

// votersWith returns replicas 1 to n, as local sees them.
func votersWith(local raftid.ReplicaID, standings ...Standing) (vs Voters) {
	for i, s := range standings {
		id := raftid.ReplicaID(i + 1)
		vs = append(vs, Voter{Replica: id, Local: id == local, Incoming: true, Standing: s})
	}
	return vs
}

func TestTurns(t *testing.T) {
	for _, tc := range []struct {
		name      string
		group     raftid.GroupID
		standings []Standing // replica 1 was the leader
		want      []int      // of replicas 2 to 5; -1 for none
	}{
		{"all are normal", 0, []Standing{Down, Normal, Normal, Normal, Normal}, []int{0, 1, 2, 3}},
		{"another group", 3, []Standing{Down, Normal, Normal, Normal, Normal}, []int{2, 3, 0, 1}},
		{"best first", 0, []Standing{Down, CatchingUp, LastChoice, Down, Normal}, []int{2, 1, -1, 0}},
		{"the leader has stepped down", 0, []Standing{Normal, LastChoice, Normal, Normal, Normal}, []int{3, 0, 1, 2}},
	} {
		var got []int
		for local := raftid.ReplicaID(2); local <= 5; local++ {
			vs := votersWith(local, tc.standings...)
			turn, ok := vs.Turn(tc.group, 1)
			if ok != (turn >= 0) {
				t.Errorf("%s: turn %d, %v", tc.name, turn, ok)
			}
			got = append(got, turn)
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: got %v, want %v", tc.name, got, tc.want)
		}
	}
}

// firstYield returns what replica 1 does while its entries do not commit, and after how many election timeouts.
func firstYield(t *Tenure, vs Voters) (Yield, int) {
	for tick := range 100 * t.ElectionTicks {
		if !t.Tick(Log{Leading: true, HasLeader: true, Committed: 1, Last: 2}, 1) {
			continue
		}
		if y := t.Yield(vs, vs[0].Standing == LastChoice); y != Stay {
			return y, tick / t.ElectionTicks
		}
	}
	return Stay, 0
}

func TestYield(t *testing.T) {
	for _, tc := range []struct {
		name              string
		standings         []Standing
		needCopy, blocked []int // replicas
		want              Yield
		timeouts          int
	}{
		{"overload", []Standing{Normal, Normal, Normal}, nil, nil, Stay, 0},
		{"a last choice", []Standing{LastChoice, Normal, Normal}, nil, nil, StepDownLastChoice, 1},
		{"the others are no quorum", []Standing{LastChoice, Normal, Down}, nil, nil, Stay, 0},
		{"the others are no better", []Standing{LastChoice, LastChoice, CatchingUp}, nil, nil, Stay, 0},
		{"the quorum waits for a copy", []Standing{LastChoice, Normal, CatchingUp, CatchingUp, Down}, []int{3, 4}, nil, Stay, 0},
		{"the quorum does not need the copy", []Standing{LastChoice, Normal, CatchingUp}, []int{3}, nil, StepDownLastChoice, 1},
		{"blocked", []Standing{Normal, Normal, Normal}, nil, []int{2, 3}, StepDownBlocked, 3},
		{"blocked, and so is a copy", []Standing{Normal, Normal, CatchingUp}, []int{3}, []int{2, 3}, StepDownBlocked, 3},
		{"one path is blocked", []Standing{Normal, Normal, Normal}, nil, []int{2}, Stay, 0},
		{"blocked from the only other voter", []Standing{Normal, Normal, Down}, nil, []int{2}, Stay, 0},
		{"one of two is blocked", []Standing{Normal, Normal}, nil, []int{2}, Stay, 0},
	} {
		vs := votersWith(1, tc.standings...)
		for i := range vs {
			vs[i].NeedsCopy, vs[i].Blocked = slices.Contains(tc.needCopy, i+1), slices.Contains(tc.blocked, i+1)
		}
		if got, timeouts := firstYield(&Tenure{ElectionTicks: 10}, vs); got != tc.want || timeouts != tc.timeouts {
			t.Errorf("%s: got %v after %d timeouts, want %v after %d", tc.name, got, timeouts, tc.want, tc.timeouts)
		}
	}
}

func TestWaitForOthersIsNotHeldAgainstTheLeader(t *testing.T) {
	for name, tc := range map[string]struct {
		voters Voters
		change func(Voters)
	}{
		"a copy arrives":  {votersWith(1, LastChoice, Normal, CatchingUp, Down, CatchingUp), func(vs Voters) { vs[2].NeedsCopy = false }},
		"a voter returns": {votersWith(1, LastChoice, Down, CatchingUp), func(vs Voters) { vs[1].Standing = Normal }},
	} {
		tenure, vs := &Tenure{ElectionTicks: 10}, tc.voters
		for i := range vs {
			vs[i].NeedsCopy = vs[i].Standing == CatchingUp
		}
		firstYield(tenure, vs)
		tc.change(vs)
		tenure.Tick(Log{Leading: true, HasLeader: true, Committed: 1, Last: 2}, 1)
		if got := tenure.Yield(vs, true); got != Stay {
			t.Errorf("%s: a tick later, the decision is %v", name, got)
		}
		if got, _ := firstYield(tenure, vs); got != StepDownLastChoice {
			t.Errorf("%s: much later, the decision is %v", name, got)
		}
	}
}

func TestJointConfigurationNeedsBothHalvesToYield(t *testing.T) {
	vs := votersWith(1, LastChoice, Normal, Normal, Down)
	vs[0].Outgoing, vs[1].Outgoing, vs[3].Outgoing, vs[3].Incoming = true, true, true, false
	if got, _ := firstYield(&Tenure{ElectionTicks: 10}, vs); got != Stay {
		t.Errorf("got %v, although the outgoing voters could elect nobody else", got)
	}
}

func TestOnlyALeaderThatHasSteppedDownAbstains(t *testing.T) {
	tenure, vs := &Tenure{ElectionTicks: 10}, votersWith(1, LastChoice, Normal, Normal)
	if tenure.Abstains(vs) {
		t.Error("a last choice abstains")
	}
	firstYield(tenure, vs)
	if !tenure.Abstains(vs) {
		t.Error("it campaigns right after its step-down")
	}
	if tenure.Abstains(votersWith(1, LastChoice, Normal, Down)) {
		t.Error("it abstains although the others are no quorum")
	}
	tenure.Tick(Log{}, abstainTimeouts*tenure.ElectionTicks)
	if tenure.Abstains(vs) {
		t.Error("it abstains although the others have elected nobody")
	}
}

func TestCatchUpNeedsTwoTargetsInARow(t *testing.T) {
	c := CatchUp{TargetFor: 5 * time.Second}
	c.Aim(10, 0)
	for range 2 {
		caughtUp := c.Reached(10)
		if caughtUp {
			t.Error("one target was enough")
		}
	}
	c.Aim(20, time.Second)
	if _, ok := c.Target(6 * time.Second); ok {
		t.Error("a target does not expire")
	}
	c.Aim(30, 6*time.Second)
	if c.Reached(20) || c.Reached(30) {
		t.Error("a target that was missed does not count against it")
	}
	c.Aim(40, 7*time.Second)
	if !c.Reached(40) {
		t.Error("two targets in a row were not enough")
	}
}

func TestIndexStaysBelowTheLeadersAndNeverFalls(t *testing.T) {
	for _, tc := range []struct{ before, leader uint64 }{{0, 0}, {0, 1}, {0, 30}, {50, 50}, {90, 50}, {1000, 1_000_000}, {0, math.MaxUint64}} {
		x := NewIndex(tc.before, tc.leader)
		last := x.Shown(math.MaxUint64)
		if want := min(tc.before, max(tc.leader, 1)-1); last != want {
			t.Errorf("%+v: it begins at %d, want %d", tc, last, want)
		}
		for range 10_000 {
			x.Advance()
			shown := x.Shown(math.MaxUint64)
			if shown < last || shown >= max(tc.leader, 1) {
				t.Fatalf("%+v: %d is followed by %d", tc, last, shown)
			}
			last = shown
		}
		if got := x.Shown(0); got != 0 {
			t.Errorf("%+v: it shows %d, which is more than the member has", tc, got)
		}
	}
}

// k3s evicts a learner whose index has not advanced for five minutes.
func TestIndexAdvancesThroughALongCopy(t *testing.T) {
	x := NewIndex(0, 10_000)
	for minute := range 60 {
		before := x.Shown(math.MaxUint64)
		for range 60 {
			x.Advance()
		}
		if x.Shown(math.MaxUint64) == before {
			t.Fatalf("it stalls at %d in minute %d", before, minute)
		}
	}
}
