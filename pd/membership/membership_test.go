package membership

import (
	"errors"
	"reflect"
	"regexp"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// testDirectory has the voters 1 to 4, the learner 5 that never started, and the removed member 9.
func testDirectory() *order.Directory {
	peers := []pdpb.Peer{{Replica: 1, Store: 1}, {Replica: 2, Store: 2}, {Replica: 3, Store: 3}}
	c := &pdpb.Cluster{Version: 7, Level: pdpb.LevelMembership, Replicas: 3, Removed: []raftid.StoreID{9}, PD: pdpb.Descriptor{ID: raftid.PDGroup, Peers: peers}}
	for id := raftid.StoreID(1); id <= 5; id++ {
		c.Members = append(c.Members, pdpb.Member{Store: pdpb.Store{ID: id, PeerURLs: []string{"u" + id.String()}}, Started: true, Claim: 11})
	}
	c.Members[4].State, c.Members[4].Started, c.Members[4].Claim = pdpb.MemberLearner, false, 0
	return &order.Directory{Cluster: c, Regions: []pdpb.Descriptor{{ID: 2, Peers: peers}}}
}

func TestRefusedCommandsChangeNothing(t *testing.T) {
	move := func(group raftid.GroupID, from, to raftid.StoreID) pdpb.Command {
		return pdpb.Command{Kind: pdpb.StartMove, Move: pdpb.Move{Group: group, From: from, To: to}}
	}
	for _, tc := range []struct {
		cmd  pdpb.Command
		want pdpb.Refusal
	}{
		{pdpb.Command{Kind: pdpb.AddMember, Member: 6, PeerURLs: []string{"new", "u2"}}, pdpb.RefusedPeerURLExists},
		{pdpb.Command{Kind: pdpb.AddMember, Member: 9, PeerURLs: []string{"new"}}, pdpb.RefusedMemberExists},
		{pdpb.Command{Kind: pdpb.AddMember, Member: 6, PeerURLs: []string{"new"}, Learner: true, LearnersMax: 1}, pdpb.RefusedTooManyLearners},
		{pdpb.Command{Kind: pdpb.AddMember, Member: 6}, pdpb.RefusedInvalid},
		{pdpb.Command{Kind: pdpb.UpdateMember, Member: 1, PeerURLs: []string{"u2"}}, pdpb.RefusedPeerURLExists},
		{pdpb.Command{Kind: pdpb.ClaimMember, Member: 1, Claim: 12}, pdpb.RefusedClaimed},
		{pdpb.Command{Kind: pdpb.ClaimMember, Member: 1, Claim: 11}, 0},
		{pdpb.Command{Kind: pdpb.PromoteMember, Member: 1}, pdpb.RefusedNotLearner},
		{pdpb.Command{Kind: pdpb.PromoteMember, Member: 5}, pdpb.RefusedLearnerNotReady},
		{pdpb.Command{Kind: pdpb.RemoveMember, Member: 9}, pdpb.RefusedNotFound},
		{pdpb.Command{Kind: pdpb.RemoveMember, Member: 1, IfVersion: 6}, pdpb.RefusedStale},
		{pdpb.Command{Kind: pdpb.FinishRemoval, Member: 4}, pdpb.RefusedUnfinished},
		{pdpb.Command{Kind: pdpb.RaiseLevel, Level: pdpb.LevelMembership, Replicas: 5}, 0},
		{pdpb.Command{Kind: pdpb.RaiseLevel, Level: pdpb.LevelDirect, IfVersion: 6}, pdpb.RefusedStale},
		{pdpb.Command{Kind: pdpb.RaiseLevel, Level: pdpb.LevelMax + 1}, pdpb.RefusedInvalid},
		{pdpb.Command{Kind: pdpb.ReadTable}, 0},
		{pdpb.Command{Kind: 99, Member: 1}, pdpb.RefusedInvalid},
		{move(8, 1, 4), pdpb.RefusedNoRegion},
		{move(2, 4, 1), pdpb.RefusedNoSource},
		{move(2, 1, 2), pdpb.RefusedTargetHasReplica},
		{move(2, 1, 5), pdpb.RefusedBadTarget},
	} {
		d := testDirectory()
		decoded := pdpb.NewDec(tc.cmd.Append(nil)).Command()
		c, got := Apply(d, decoded)
		if got != tc.want || c != d.Cluster || !reflect.DeepEqual(d, testDirectory()) {
			t.Errorf("%v: got %q, want %q, and the table is\n%v", &tc.cmd, got, tc.want, c)
		}
	}
}

func TestRaiseChangesOnlyTheLevel(t *testing.T) {
	d, want := testDirectory(), testDirectory().Cluster
	want.Version, want.Level = 8, pdpb.LevelDirect
	for _, level := range []pdpb.Level{3, 3, 2} { // then a repeated and a late command
		c, refusal := Apply(d, &pdpb.Command{Kind: pdpb.RaiseLevel, Level: level, Replicas: 5})
		if refusal != 0 || !reflect.DeepEqual(c, want) {
			t.Fatalf("level %d: %q, and the table is\n%v", level, refusal, c)
		}
		d.Cluster = c
	}
}

func TestTableSurvivesEncoding(t *testing.T) {
	c := testDirectory().Cluster
	c.Members[0].Leaving, c.Members[1].Draining = true, true
	c.Moves = []pdpb.Move{{Group: 2, From: 1, To: 4}}
	c.PD.Peers[0].Role, c.PD.NextReplica = pdpb.Demoting, 8
	c, _ = Register(c, pdpb.Store{ID: 5, Name: "e", PeerURLs: []string{"ignored"}, ClientURLs: []string{"c"}})
	if m := c.Members[4]; c.Version != 8 || !m.Started || m.Name != "e" || m.PeerURLs[0] != "u5" {
		t.Fatalf("registered as %+v in version %d", m, c.Version)
	}
	if got, err := pdpb.DecodeCluster(c.Append(nil)); err != nil || !reflect.DeepEqual(got, c) {
		t.Fatalf("decoded %v, %v; want %v", got, err, c)
	}
}

func TestStrictChecks(t *testing.T) {
	add, learner := pdpb.Command{Kind: pdpb.AddMember}, pdpb.Command{Kind: pdpb.AddMember, Learner: true}
	removeLast := pdpb.Command{Kind: pdpb.RemoveMember}
	for _, tc := range []struct {
		members string // h: healthy, r: recently connected, d: down, u: never started
		cmd     pdpb.Command
		want    pdpb.Refusal
	}{
		{"h", add, 0},
		{"hu", add, pdpb.RefusedNotEnoughStarted},
		{"hu", learner, pdpb.RefusedUnhealthy},
		{"hhr", add, pdpb.RefusedUnhealthy},
		{"hhhhd", add, 0},
		{"h", removeLast, pdpb.RefusedNotEnoughStarted},
		{"hrd", removeLast, 0},
		{"hdh", removeLast, pdpb.RefusedUnhealthy},
		{"huh", removeLast, pdpb.RefusedNotEnoughStarted},
		{"hhh", removeLast, 0},
	} {
		c := &pdpb.Cluster{}
		for i, state := range tc.members {
			c.Members = append(c.Members, pdpb.Member{Store: pdpb.Store{ID: raftid.StoreID(i + 1)}, Started: state != 'u'})
		}
		tc.cmd.Member = raftid.StoreID(len(tc.members))
		err := CheckStrict(c, &tc.cmd, 1, func(id raftid.StoreID) (time.Duration, bool) {
			age, up := map[byte]time.Duration{'h': HealthInterval, 'r': time.Second}[tc.members[id-1]]
			return age, up
		})
		got, _ := errors.AsType[pdpb.Refusal](err)
		if got == pdpb.RefusedUnhealthy && !regexp.MustCompile(`members \[[2-9 ]+\]`).MatchString(err.Error()) {
			t.Errorf("%s: %q does not name the unhealthy members", tc.members, err)
		}
		if _, settling := errors.AsType[SettlingError](err); settling != (tc.members == "hhr") {
			t.Errorf("%s: settling is %t", tc.members, settling)
		}
		if got != tc.want {
			t.Errorf("%v with members %s: got %q, want %q", &tc.cmd, tc.members, got, tc.want)
		}
	}
}

func TestJoinIgnoresOtherJoiners(t *testing.T) {
	for members, want := range map[string]pdpb.Refusal{ // h: a healthy voter, d: one that is down, j: a dead joiner
		"hjj": 0, "hhhjjj": 0, "hhd": pdpb.RefusedUnhealthy, "hhdj": pdpb.RefusedUnhealthy,
	} {
		c := &pdpb.Cluster{}
		for i, state := range members {
			m := pdpb.Member{Store: pdpb.Store{ID: raftid.StoreID(i + 1)}, Started: true}
			if state == 'j' {
				m.State = pdpb.MemberPromoting
			}
			c.Members = append(c.Members, m)
		}
		err := CheckJoin(c, &pdpb.Command{Kind: pdpb.AddMember}, 1, func(id raftid.StoreID) (time.Duration, bool) {
			return HealthInterval, members[id-1] == 'h'
		})
		if got, _ := errors.AsType[pdpb.Refusal](err); got != want || len(c.Members) != len(members) {
			t.Errorf("members %s: got %q and %d members, want %q", members, got, len(c.Members), want)
		}
	}
}

func TestAbandonedJoinsAreBoundedAndRemovable(t *testing.T) {
	c := &pdpb.Cluster{}
	for id := range raftid.StoreID(3) {
		c.Members = append(c.Members, pdpb.Member{Store: pdpb.Store{ID: id + 1}, State: pdpb.MemberVoter, Started: true})
	}
	connected := func(id raftid.StoreID) (time.Duration, bool) { return HealthInterval, id <= 3 }
	for CheckJoin(c, &pdpb.Command{Kind: pdpb.AddMember}, 1, connected) == nil && len(c.Members) < 100 {
		c.Members = append(c.Members, pdpb.Member{Store: pdpb.Store{ID: raftid.StoreID(len(c.Members) + 1)}, State: pdpb.MemberPromoting})
	}
	if got := len(c.Members) - 3; got != unstartedJoinersMax {
		t.Errorf("%d joins were accepted, want %d", got, unstartedJoinersMax)
	}
	for id, want := range map[raftid.StoreID]error{4: nil, 3: pdpb.RefusedNotEnoughStarted} {
		if err := CheckStrict(c, &pdpb.Command{Kind: pdpb.RemoveMember, Member: id}, 1, connected); !errors.Is(err, want) {
			t.Errorf("removing member %d: %v, want %v", id, err, want)
		}
	}
}
