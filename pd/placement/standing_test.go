package placement

import (
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/pd/pdpb/statspb"
	"braid/raftstore/standing"
)

// restart takes stores down for three seconds. Their reports then begin again with the first.
func (w *world) restart(ids ...raftid.StoreID) {
	for _, id := range ids {
		w.down[id] = true
	}
	w.advance(3 * time.Second)
	for _, id := range ids {
		w.down[id], w.store(id).Sequence = false, 0
	}
}

func (w *world) leadersOn(id raftid.StoreID) float64 { return w.holdings()[id][leaderCount] }

// Only the store knows whether it has crashed.
func TestRestartsAloneCostNoLeaders(t *testing.T) {
	w := newWorld(t, 4, 12, simRegion{bytes: 1 << 20})
	w.converge(time.Minute)
	for range 4 {
		w.restart(4)
		w.advance(20 * time.Second)
		if w.leadersOn(4) == 0 {
			t.Fatalf("at %v, restarts have cost the store its leaders", w.now)
		}
	}
}

func TestLastChoiceGetsNoLeaders(t *testing.T) {
	w := newWorld(t, 6, 18, simRegion{bytes: 1 << 20})
	w.converge(time.Minute)
	w.store(4).LastChoice = &statspb.LastChoice{Cause: statspb.LastChoice_SLOW, SecondsLeft: 60, QuorumSeconds: 0.08}
	w.advance(30 * time.Second)
	if n := w.leadersOn(4); n > 0 {
		t.Fatalf("it leads %v regions", n)
	}
	w.expectReason(first, "4 was much slower to reach than the other members, with round trips of 80 ms")
	w.converge(time.Minute)
	w.expectQuiet(30 * time.Minute)
	w.store(4).LastChoice = nil
	w.advance(time.Minute)
	w.expectEven(1, 0.01, leaderCount)
}

// judge advances by one sample of the stores' judges, whose verdicts go to the scheduler. path returns what a store
// measures of its path to a peer. It takes and returns each store's complaints.
func (w *world) judge(judges []*standing.Judge, complaints [][]raftid.StoreID, path func(self, peer raftid.StoreID) standing.Peer) (next [][]raftid.StoreID) {
	for i, judge := range judges {
		self, facts := raftid.StoreID(i+1), standing.Facts{}
		for j := range judges {
			if peer := raftid.StoreID(j + 1); peer != self {
				p := path(self, peer)
				p.Store, p.Alive, p.Heard, p.Complains = peer, true, true, slices.Contains(complaints[j], self)
				facts.Peers = append(facts.Peers, p)
			}
		}
		next = append(next, judge.Observe(facts, w.now))
		w.store(self).LastChoice = ReportVerdict(judge.Verdict(w.now))
	}
	w.advance(standing.SampleInterval)
	return next
}

// Store 4 leads regions and exchanges 800 kB a second with each peer, and its round trips take 60 ms.
func TestFarStoreWithMuchTrafficLosesItsLeaders(t *testing.T) {
	const stores, near, far = 6, time.Millisecond, 60 * time.Millisecond
	for name, tc := range map[string]struct {
		shortest time.Duration
		leads    bool
	}{"distance": {far, false}, "a queue": {near, true}} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, stores, 18, simRegion{bytes: 1 << 20})
			w.converge(time.Minute)
			var judges []*standing.Judge
			for range stores {
				judges = append(judges, standing.NewJudge(standing.Config{Rest: w.policy.Rest}, standing.History{}, time.Time{}))
			}
			path := func(self, peer raftid.StoreID) standing.Peer {
				if self == 4 || peer == 4 {
					return standing.Peer{RoundTrip: far, Shortest: tc.shortest, Rate: 800e3}
				}
				return standing.Peer{RoundTrip: near, Shortest: near}
			}
			complaints := make([][]raftid.StoreID, stores)
			for began := w.now; w.now-began < 5*time.Minute; { // longer than a penalty, which must be renewed
				complaints = w.judge(judges, complaints, path)
				if n := w.leadersOn(4); w.now-began > 30*time.Second && (n > 0) != tc.leads {
					t.Fatalf("after %v, the store leads %v regions", w.now-began, n)
				}
			}
		})
	}
}

// viewOf returns store 1's view of a region on stores with these standings.
func viewOf(standings ...standing.Standing) (*LocalView, pdpb.Descriptor) {
	d := pdpb.Descriptor{ID: 7}
	for i := range standings {
		d.Peers = append(d.Peers, pdpb.Peer{Store: raftid.StoreID(i + 1), Replica: raftid.ReplicaID(i + 1), Role: pdpb.Voter})
	}
	of := func(store raftid.StoreID) standing.Standing { return standings[store-1] }
	return &LocalView{
		Self: 1, Standing: of,
		Alive:        func(store raftid.StoreID) bool { return of(store) != standing.Down },
		IsLastChoice: func(store raftid.StoreID) bool { return of(store) == standing.LastChoice },
	}, d
}

func TestSuccessorsAreTriedBestFirst(t *testing.T) {
	v, d := viewOf(standing.Normal, standing.CatchingUp, standing.Down, standing.LastChoice, standing.Normal)
	var got []raftid.StoreID
	for round := range 4 {
		p, _ := v.Successor(&d, round, false)
		got = append(got, p.Store)
	}
	if want := []raftid.StoreID{5, 4, 2, 5}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestLastChoiceDoesNotCampaignForANewRegion(t *testing.T) {
	v, d := viewOf(standing.LastChoice, standing.CatchingUp, standing.Normal)
	v.PDLeader = 1
	if got := v.PreferredLeader(&d, true); got != 2 {
		t.Errorf("store %d is preferred", got)
	}
}

func TestLastChoiceYieldsOnlyToNormalVoters(t *testing.T) {
	const normal, last = standing.Normal, standing.LastChoice
	for _, tc := range []struct {
		name      string
		standings []standing.Standing
		want      []raftid.StoreID // in five seconds
	}{
		{"it is normal", []standing.Standing{normal, normal, normal}, nil},
		{"each try names another", []standing.Standing{last, normal, normal}, []raftid.StoreID{2, 3, 2}},
		{"one is normal", []standing.Standing{last, standing.CatchingUp, normal}, []raftid.StoreID{3, 3, 3}},
		{"none is normal", []standing.Standing{last, last, standing.CatchingUp, standing.Down}, nil},
	} {
		v, d := viewOf(tc.standings...)
		var y Yield
		var got []raftid.StoreID
		for second := range time.Duration(5) {
			for _, x := range y.Transfers(v, func() []pdpb.Descriptor { return []pdpb.Descriptor{d} }, true, second*time.Second, 2*time.Second) {
				got = append(got, x.To.Store)
			}
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: got %v, want %v", tc.name, got, tc.want)
		}
	}
}
