package store

import (
	"testing"
	"time"

	"braid/internal/background"
	"braid/internal/raftid"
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
		if got := copyUrgency(region, c.to, c.beforeLoss, func(s raftid.StoreID) standing.Standing { return c.standings[s] }); got != c.want {
			t.Errorf("%s has the urgency %d, want %d", c.name, got, c.want)
		}
	}
}

func TestGCUrgency(t *testing.T) {
	for _, c := range []struct {
		name                  string
		needsSpace, overtaken bool
		earlier, running      time.Duration
		want                  background.Urgency
	}{
		{"one large collection", false, false, 0, time.Hour, background.Planned},
		{"the next compaction has just come", false, true, 0, time.Second, background.Planned},
		{"it has fallen behind", false, true, 0, time.Minute, background.Urgent},
		{"collections follow each other", false, true, gcBehindMax, time.Second, background.Urgent},
		{"the disk fills", true, false, 0, 0, background.Urgent},
	} {
		if got := gcUrgency(c.needsSpace, c.earlier, c.running, c.overtaken); got != c.want {
			t.Errorf("%s: the urgency is %d, want %d", c.name, got, c.want)
		}
	}
}
