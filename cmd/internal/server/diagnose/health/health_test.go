package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/server/diagnose/health/healthpb"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

func TestAssess(t *testing.T) {
	three := []pdpb.Role{pdpb.Voter, pdpb.Voter, pdpb.Voter, pdpb.Learner}
	joint := []pdpb.Role{pdpb.Voter, pdpb.Voter, pdpb.Demoting, pdpb.Incoming}
	states := map[rune]*healthpb.Replica{
		'?': {Leaderless: true}, 's': {Stalled: true}, 'S': {Stalled: true, Leading: true},
		'u': {Uninitialized: true}, 'U': {Uninitialized: true, Leaderless: true}, 'c': {Corruption: "evidence"},
		'r': {ReceivingSnapshot: true}, 'b': {Behind: true}, 'o': {Unopened: true},
	}
	for _, tc := range []struct {
		roles  []pdpb.Role
		stores string // from 1: a state, x for down, or . for fine
		self   raftid.StoreID
		want   string
	}{
		{three, ".....", 5, "[]"},
		{three, "x..x.", 5, "[]"},
		{three, "xx...", 5, "[no-quorum] unhealthy unready"},
		{joint, "..xx.", 5, "[]"},
		{joint, "x.x..", 5, "[no-quorum] unhealthy unready"},
		{joint, "x..x.", 5, "[no-quorum] unhealthy unready"},
		{three, "?....", 5, "[]"},
		{three, "?....", 1, "[no-leader] unhealthy unready"},
		{three, "?x...", 5, "[no-leader] unhealthy unready"},
		{three, "s....", 5, "[]"},
		{three, "s....", 1, "[stalled] unhealthy"},
		{three, "...s.", 4, "[]"},
		{three, "S....", 5, "[stalled] unhealthy unready"},
		{three, "u....", 1, "[rebuilding]"},
		{three, "UU?..", 5, "[no-leader] unhealthy unready"},
		{three, "UUU..", 5, "[no-leader] unhealthy unready lost"},
		{three, "uux..", 5, "[no-quorum] unhealthy unready"},
		{three, "u.x..", 5, "[]"},
		{three, "r....", 5, "[]"},
		{three, "r....", 1, "[catching-up] unhealthy"},
		{three, "b....", 1, "[catching-up] unhealthy"},
		{three, "o....", 1, "[]"},
		{three, "oo...", 5, "[no-leader] unhealthy unready"},
		{three, "ox...", 5, "[no-leader] unhealthy unready"},
		{three, "cc...", 5, "[corrupt]"},
	} {
		d := pdpb.Descriptor{ID: 7, Span: mvcc.Span{Start: []byte("secret")}}
		for i, role := range tc.roles {
			d.Peers = append(d.Peers, pdpb.Peer{Store: raftid.StoreID(i + 1), Role: role})
		}
		v := view{self: tc.self, regions: []pdpb.Descriptor{d}, up: map[raftid.StoreID]bool{}, troubled: map[replicaID]*healthpb.Replica{}}
		for i, c := range tc.stores {
			store := raftid.StoreID(i + 1)
			if v.up[store] = c != 'x'; states[c] != nil {
				v.troubled[replicaID{d.ID, store}] = states[c]
			}
		}
		r := v.assess()
		var kinds []Kind
		for _, p := range r.Problems {
			kinds = append(kinds, p.Kind)
		}
		got := fmt.Sprint(kinds)
		if err := r.Err(); err != nil {
			got += " unhealthy"
			if !strings.Contains(err.Error(), "region 7") || strings.Contains(err.Error(), "secret") {
				t.Errorf("%q must name the region and no key", err)
			}
		}
		if r.WriteErr() != nil {
			got += " unready"
		}
		if len(r.Lost) > 0 {
			got += " lost"
		}
		if got != tc.want {
			t.Errorf("%v %s seen from %d: %s, want %s", tc.roles, tc.stores, tc.self, got, tc.want)
		}
	}
}

func TestTracker(t *testing.T) {
	// A second per character: . is idle, ? leaderless, and a digit is the progress with work pending.
	for samples, want := range map[string]string{
		"......": "......", "123456": "......", "111112": "...ss.", "11.111": "......", "????.?": "..??..", "??.??.": "......",
	} {
		tr, got := tracker{limits: Limits{Leaderless: 2 * time.Second, Stalled: 3 * time.Second}}, ""
		for _, c := range samples {
			s := Sample{Region: 7, Initialized: true, HasLeader: c != '?', Pending: c != '.', Progress: uint64(c)}
			switch problems := tr.observe(slices.Values([]Sample{s}), time.Second); {
			case len(problems) == 0:
				got += "."
			case problems[0].Stalled:
				got += "s"
			case problems[0].Leaderless:
				got += "?"
			}
		}
		if got != want {
			t.Errorf("%s: %s, want %s", samples, got, want)
		}
	}
}

func TestTrackerTellsLagFromStall(t *testing.T) {
	for name, tc := range map[string]struct {
		drained, heartbeats, snapshot bool
		stalled, behind               bool
	}{
		"waits for entries":      {drained: true, heartbeats: true, behind: true},
		"does not apply entries": {heartbeats: true, stalled: true},
		"its worker hangs":       {drained: true, stalled: true},
		"receives a snapshot":    {snapshot: true},
	} {
		tr := tracker{limits: Limits{Leaderless: time.Second, Stalled: 2 * time.Second}}
		s := Sample{Region: 7, Initialized: true, HasLeader: true, Pending: true, Drained: tc.drained, ReceivingSnapshot: tc.snapshot}
		var got []*healthpb.Replica
		for range 5 {
			if got = tr.observe(slices.Values([]Sample{s}), time.Second); tc.heartbeats {
				s.Heartbeats++
			}
		}
		if len(got) != 1 || got[0].Stalled != tc.stalled || got[0].Behind != tc.behind || got[0].ReceivingSnapshot != tc.snapshot {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestTrackerSeesThroughLeadersThatCommitNothing(t *testing.T) {
	tr := tracker{limits: Limits{Leaderless: 5 * time.Second, Stalled: 10 * time.Second}}
	observe := func(s Sample) []*healthpb.Replica { return tr.observe(slices.Values([]Sample{s}), time.Second) }
	for second := range 20 {
		got := observe(Sample{Region: 7, Initialized: true, HasLeader: second%6 < 3, Unopened: true})
		if reported := len(got) == 1 && got[0].Unopened; reported != (second >= 10) {
			t.Errorf("after %d s: %v", second, got)
		}
	}
	if got := observe(Sample{Region: 7, Initialized: true, HasLeader: true}); len(got) > 0 {
		t.Errorf("after a commit: %v", got)
	}
}
