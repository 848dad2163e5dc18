package store

import (
	"testing"

	"braid/internal/background"
	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
	"braid/raftstore/standing"
)

func TestCopyUrgency(t *testing.T) {
	type standings map[raftid.StoreID]standing.Standing
	const learner = 9
	for _, c := range []struct {
		name               string
		voters, beforeLoss int
		to                 raftid.ReplicaID
		standings          standings
		want               background.Urgency
	}{
		{"a move", 3, 3, learner, nil, background.Planned},
		{"a move from a last choice to a new member", 3, 3, learner, standings{1: standing.LastChoice, learner: standing.CatchingUp}, background.Planned},
		{"growth from three voters to five", 4, 0, learner, nil, background.Planned},
		{"a dead voter's successor", 3, 0, learner, standings{3: standing.Down}, background.Repair},
		{"the successor of one of two removed voters", 3, 5, learner, nil, background.Repair},
		{"a voter that catches up", 3, 0, 3, nil, background.Repair},
		{"that, while another of five is down", 5, 0, 3, standings{2: standing.Down}, background.Repair},
		{"that, while another of three is down", 3, 0, 3, standings{2: standing.Down}, background.Urgent},
		{"two of three that catch up", 3, 0, 3, standings{2: standing.CatchingUp}, background.Urgent},
	} {
		region := &pdpb.Descriptor{Peers: []pdpb.Peer{{Store: learner, Replica: learner, Role: pdpb.Learner}}}
		for i := 1; i <= c.voters; i++ {
			region.Peers = append(region.Peers, pdpb.Peer{Store: raftid.StoreID(i), Replica: raftid.ReplicaID(i), Role: pdpb.Voter})
		}
		standingOf := func(s raftid.StoreID) standing.Standing { return c.standings[s] }
		if got := copyUrgency(region, c.to, c.beforeLoss, standingOf); got != c.want {
			t.Errorf("%s has the urgency %d, want %d", c.name, got, c.want)
		}
		if c.to != learner {
			continue
		}
		repair := c.want == background.Repair
		table := &pdpb.Cluster{Members: []pdpb.Member{{Store: pdpb.Store{ID: learner}, State: pdpb.MemberPromoting}}}
		for store, want := range map[raftid.StoreID]bool{1: repair, learner: repair, 8: false} {
			if got := isRepairing(region, store, table, c.beforeLoss, standingOf); got != want {
				t.Errorf("after the copy of %s, store %d is repairing: %t, want %t", c.name, store, got, want)
			}
		}
		table.Members[0].State = pdpb.MemberLearner
		if isRepairing(region, 1, table, c.beforeLoss, standingOf) {
			t.Errorf("a learner member in place of %s counts as a repair", c.name)
		}
	}
}

func TestOnlyAMissingVoterMakesADropARepair(t *testing.T) {
	const voter, learner, other = 1, 2, 3
	region := &pdpb.Descriptor{Peers: []pdpb.Peer{{Store: voter, Role: pdpb.Voter}, {Store: learner, Role: pdpb.Learner}}}
	for store, want := range map[raftid.StoreID]bool{voter: true, learner: false, other: false} {
		if got := isMissingVoter(region, store, false); got != want {
			t.Errorf("store %d is a missing voter: %t, want %t", store, got, want)
		}
	}
	if isMissingVoter(region, voter, true) {
		t.Error("a voter that runs counts as missing")
	}
}

func TestVotersBeforeLoss(t *testing.T) {
	const removed = 9
	successor := pdpb.Store{ID: membership.ReplacementID(&pdpb.Cluster{}, removed)}
	for _, c := range []struct {
		name    string
		removed []raftid.StoreID
		fifth   pdpb.Member
		want    int
	}{
		{"nothing was removed", nil, pdpb.Member{Store: pdpb.Store{ID: 5}, State: pdpb.MemberPromoting}, 0},
		{"a finished replacement", []raftid.StoreID{removed}, pdpb.Member{Store: successor}, 0},
		{"an unfinished one", []raftid.StoreID{removed}, pdpb.Member{Store: successor, State: pdpb.MemberPromoting}, 5},
		{"one of two members is replaced", []raftid.StoreID{8, removed}, pdpb.Member{Store: successor}, 5},
		{"the replacement leaves too", []raftid.StoreID{removed}, pdpb.Member{Store: successor, Leaving: true}, 4},
		{"any member may be a successor", []raftid.StoreID{removed}, pdpb.Member{Store: pdpb.Store{ID: 5}, State: pdpb.MemberPromoting}, 5},
		{"a learner is none", []raftid.StoreID{removed}, pdpb.Member{Store: pdpb.Store{ID: 5}, State: pdpb.MemberLearner}, 4},
	} {
		c.fifth.Started = true
		table := &pdpb.Cluster{Removed: c.removed, Members: []pdpb.Member{c.fifth}}
		for id := range raftid.StoreID(4) {
			table.Members = append(table.Members, pdpb.Member{Store: pdpb.Store{ID: id + 1}, Started: true})
		}
		if got := votersBeforeLoss(table, 5); got != c.want {
			t.Errorf("%s: %d voters, want %d", c.name, got, c.want)
		}
	}
}
