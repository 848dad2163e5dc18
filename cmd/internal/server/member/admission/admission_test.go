package admission

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"braid/cmd/internal/base/disk/datadir"
	"braid/internal/raftid"
	"braid/internal/testonly/mutant"
	"braid/pd/pdpb"
)

func stores(ids ...raftid.StoreID) (list []pdpb.Store) {
	for _, id := range ids {
		list = append(list, pdpb.Store{ID: id, Name: "n" + id.String(), PeerURLs: []string{"unix://n" + id.String()}})
	}
	return list
}

func table(version uint64, ids ...raftid.StoreID) *pdpb.Cluster {
	c := &pdpb.Cluster{Version: version, Level: pdpb.LevelMembership}
	for _, s := range stores(ids...) {
		c.Members = append(c.Members, pdpb.Member{Store: s})
	}
	return c
}

// member returns a member of a cluster founded by 1, 2 and 3, after the given runs.
func member(id raftid.StoreID, runs ...uint64) *datadir.Identity {
	m := &datadir.Identity{Format: pdpb.LevelStatic, ClusterID: 9, StoreID: id, Terms: "t", Mode: "m", Founders: stores(1, 2, 3)}
	for _, r := range runs {
		m.CountStart(r)
	}
	return m
}

// dial runs one introduction.
func dial(from, to *datadir.Identity) error {
	var accept, proceed error
	*to, accept = Meet(*to, Status(from, false, to.StoreID, 0), Contact{})
	*from, proceed = Meet(*from, Status(to, false, from.StoreID, 0), Contact{Dialed: true})
	return errors.Join(accept, proceed)
}

func TestLostData(t *testing.T) {
	wiped := member(2, 99)
	wiped.Joining = true
	rolledBack := member(2) // an older release has dropped the runs
	rolledBack.Starts = 4
	rolledBack.CountStart(50)
	for _, tc := range []struct {
		name string
		back *datadir.Identity
		lost bool
	}{
		{"same run", member(2, 10, 20, 30), false},
		{"restarted", member(2, 10, 20, 30, 40), false},
		{"rolled back and upgraded", rolledBack, false},
		{"wiped", wiped, true},
		{"wiped and bootstrapped alone", member(2, 99), true},
		{"old copy with the same count", member(2, 10, 20, 99), true},
		{"old copy started repeatedly", member(2, 10, 97, 98, 99), true},
	} {
		mutant.Compare(t, "forgetstarted", func(t *testing.T, mutated bool) {
			witness, back := member(1, 1), *tc.back
			if err := dial(witness, member(2, 10, 20, 30)); err != nil {
				t.Fatal(err)
			}
			want := tc.lost && !mutated
			if err := dial(&back, witness); (err != nil) != want || (CheckSelf(&back) != nil) != want || CheckSelf(witness) != nil {
				t.Errorf("%s: connection: %v; self-check: %v", tc.name, err, CheckSelf(&back))
			}
		})
	}
}

func TestStrayCopyDoesNotOutdateMember(t *testing.T) {
	witness, original := member(1, 1), member(2, 10)
	if err := errors.Join(dial(witness, original), dial(member(2, 10, 20), witness), dial(witness, original)); err != nil {
		t.Error(err)
	}
}

func TestTableExchange(t *testing.T) {
	mutant.Compare(t, "judgebeforeexchange", func(t *testing.T, mutated bool) {
		sleeper, newcomer := member(1, 1), member(4, 1)
		sleeper.Table, newcomer.Table = table(1, 1, 2, 3), table(5, 1, 4)
		if err := dial(newcomer, sleeper); err != nil || isMember(sleeper, 4) == mutated || newcomer.Table.Version != 5 {
			t.Errorf("%v\n%v%v", err, sleeper.Table, newcomer.Table)
		}
	})
	for terms, want := range map[string]error{"t": ErrRemoved, "recovered": nil} {
		self, other := member(1, 1), member(2, 1)
		other.Terms, other.Table = terms, table(5, 2, 3)
		other.Table.Removed = []raftid.StoreID{1}
		if err := dial(self, other); err != nil || CheckSelf(self) != want {
			t.Errorf("removal under terms %q: %v, %v", terms, err, CheckSelf(self))
		}
	}
}

func TestNextStep(t *testing.T) {
	started := pdpb.Member{Started: true}
	for name, tc := range map[string]struct {
		other    Participant
		promised pdpb.Level
		step     Step
		obstacle Obstacle
	}{
		"all support it":  {Participant{started, Support{2, 1, false}, true}, 1, Promise, ""},
		"promise missing": {Participant{started, Support{2, 1, false}, true}, 2, Wait, NoPromise},
		"promised, down":  {Participant{started, Support{2, 2, false}, false}, 2, Raise, ""},
		"held":            {Participant{started, Support{2, 1, true}, true}, 1, Wait, Held},
		"old, starting":   {Participant{Support: Support{1, 1, false}, Alive: true}, 1, Wait, OldRelease},
		"down":            {Participant{started, Support{2, 1, false}, false}, 1, Wait, Unreachable},
		"never started":   {Participant{}, 2, Raise, ""},
	} {
		self := Participant{Support: Support{Max: 3, Promised: tc.promised}, Alive: true}
		self.ID, tc.other.ID = 1, 2
		if step, _ := NextStep(1, 3, []Participant{self, tc.other}); step != Wait && tc.other.Max != 0 {
			t.Errorf("%s: step %d towards a level that the other member lacks", name, step)
		}
		step, held := NextStep(1, 2, []Participant{self, tc.other})
		if step != tc.step || step == Wait && *held != (LevelError{Level: 2, Member: 2, Obstacle: tc.obstacle}) {
			t.Errorf("%s: step %d, %v", name, step, held)
		}
	}
}

// upgradeWithRollbacks interleaves upgrades, rollbacks, status exchanges and upgrade steps. It reports whether the
// level was raised, and whether an older release could then still open a member's directory.
func upgradeWithRollbacks(seed uint64) (raised, unsafe bool) {
	rng := rand.New(rand.NewPCG(seed, 0))
	actual := [3]Support{{1, 1, false}, {1, 1, false}, {1, 1, false}}
	var heard [3][3]Support
	for range 300 {
		switch i, j := rng.IntN(3), rng.IntN(3); rng.IntN(4) {
		case 0:
			actual[i].Max = max(actual[i].Promised, pdpb.Level(1+min(j, 1)))
		case 1, 2:
			heard[i][j] = actual[j]
		default:
			heard[i][i] = actual[i]
			var members []Participant
			for k, s := range stores(1, 2, 3) {
				members = append(members, Participant{Member: pdpb.Member{Store: s, Started: true}, Support: heard[i][k], Alive: true})
			}
			switch step, _ := NextStep(members[i].ID, 2, members); step {
			case Promise:
				actual[i].Promised = 2
			case Raise:
				return true, min(actual[0].Promised, actual[1].Promised, actual[2].Promised) < 2
			}
		}
	}
	return false, false
}

func TestRaiseExcludesRollback(t *testing.T) {
	mutant.Compare(t, "raisewithoutpromises", func(t *testing.T, mutated bool) {
		raises := 0
		var unsafeSeeds []uint64
		for seed := range uint64(200) {
			raised, unsafe := upgradeWithRollbacks(seed)
			if unsafe {
				unsafeSeeds = append(unsafeSeeds, seed)
			}
			if raised {
				raises++
			}
		}
		if raises < 100 || (len(unsafeSeeds) > 0) != mutated {
			t.Errorf("%d raises; a member could still be rolled back with the seeds %v", raises, unsafeSeeds)
		}
	})
}

func TestReplicas(t *testing.T) {
	for _, tc := range [][4]int{{1, 1, 5, 5}, {2, 1, 5, 5}, {3, 3, 5, 5}, {3, 3, 3, 3}, {4, 3, 5, 3}, {4, 4, 3, 5}, {5, 5, 7, 7}, {7, 5, 7, 5}} {
		if got := Replicas(pdpb.SingleGroup, tc[0], tc[0], tc[2]); got != tc[2] {
			t.Errorf("a single group of %d, flag %d: got %d", tc[0], tc[2], got)
		}
		if got := Replicas(pdpb.MultiGroup, tc[0], tc[1], tc[2]); got != tc[3] {
			t.Errorf("%d members, %d peers, flag %d: got %d, want %d", tc[0], tc[1], tc[2], got, tc[3])
		}
	}
}

func TestIdentify(t *testing.T) {
	for want, change := range map[string]func(*Applicant, *pdpb.Member){
		"member 4, claim 7, 0 founders":      func(*Applicant, *pdpb.Member) {},
		"member 4, claim 8":                  func(a *Applicant, m *pdpb.Member) { a.Claim, m.Claim, m.Started = 8, 8, true },
		"member 3, claim 0, 3 founders":      func(a *Applicant, _ *pdpb.Member) { a.Name = "n3" },
		"member 3, claim 7, 0 founders":      func(a *Applicant, _ *pdpb.Member) { a.Name, a.Terms = "n3", "not restored" },
		"has already been bootstrapped":      func(_ *Applicant, m *pdpb.Member) { m.Claim, m.Started = 8, true },
		"member count is unequal":            func(a *Applicant, _ *pdpb.Member) { a.Listed = stores(1, 4) },
		"no match found for existing member": func(a *Applicant, _ *pdpb.Member) { a.Listed = stores(1, 2, 5, 4) },
		"set --single-group":                 func(a *Applicant, _ *pdpb.Member) { a.Mode = "other" },
		"too many learner members":           func(_ *Applicant, m *pdpb.Member) { m.State = pdpb.MemberLearner },
	} {
		peer := member(1, 1)
		peer.Table, peer.Format = table(2, 1, 2, 3, 4), pdpb.LevelMin
		a := &Applicant{Name: "n4", Mode: "m", Terms: "t", Listed: stores(4, 3, 2, 1), Claim: 7, SameURLs: func(_, _ []string) bool { return false }}
		change(a, &peer.Table.Members[3])
		id, err := a.Identify(Describe(peer))
		got := fmt.Sprint(err)
		if err == nil && id.ClusterID == 9 && id.Terms == "t" && CheckSelf(&id) == nil {
			got = fmt.Sprintf("member %s, claim %d, %d founders", id.StoreID, id.Claim, len(id.Founders))
		}
		if !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// A cluster is founded again with the same flags, and a member that had joined its predecessor comes back.
func TestStrangerStopsOnlySoleVoter(t *testing.T) {
	for state, stops := range map[pdpb.MemberState]bool{pdpb.MemberVoter: false, pdpb.MemberLearner: true, pdpb.MemberPromoting: true} {
		self, stranger := member(1, 99), member(4, 1)
		stranger.Table, stranger.Started = table(50, 1, 2, 4), map[raftid.StoreID]datadir.Run{1: {Start: 1, ID: 10}}
		self.Table = table(1, 1, 2)
		self.Table.Members[1].State, self.Table.Members[1].Started = state, true
		next, err := Meet(*self, Status(stranger, false, 1, 0), Contact{})
		if err == nil || next.Outdated != stops || next.Table.Version != 1 {
			t.Errorf("beside a %v: outdated %t, table version %d, %v", state, next.Outdated, next.Table.Version, err)
		}
	}
}

func TestJoinNeedsCurrentLevel(t *testing.T) {
	peer := member(1, 1)
	peer.Table = table(2, 1, 2, 3, 4)
	a := &Applicant{Name: "n4", Mode: "m", Terms: "t", Listed: stores(1, 2, 3, 4), Claim: 7}
	if _, err := a.Identify(Describe(peer)); err == nil || !strings.Contains(err.Error(), "upgrade the cluster first") {
		t.Errorf("got %v", err)
	}
}
