package placement

import (
	"testing"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
	"braid/pd/pdpb/statspb"
)

func TestRunnerRepeatsOnlyCompletedRequests(t *testing.T) {
	m := newModel(t, 4, 3, 1)
	m.expect(pdpb.Command{Kind: pdpb.StartMove, Move: pdpb.Move{Group: raftid.FirstRegion, From: 3, To: 4}}, nil)
	r := NewRunner(1, &m.memory)
	next := func() []Request {
		m.now += stepRetry
		_, requests := r.Next(m.view(), m.now)
		return requests
	}
	polls := next()
	if len(polls) == 0 || len(next()) > 0 {
		t.Fatalf("want polls in the first round only; it had %d", len(polls))
	}
	r.Complete(polls[0], Response{})
	if again := next(); len(again) != 1 || again[0].key() != polls[0].key() {
		t.Fatalf("the failed poll was followed by %v", again)
	}
	r.Complete(polls[0], Response{Reports: m.report(membership.Group(&m.dir, raftid.FirstRegion))})
	if steps := next(); len(steps) != 1 || steps[0].Step == nil || steps[0].Step.Change.Kind != pdpb.AddLearner {
		t.Fatalf("the report was followed by %v", steps)
	}
}

func TestRunnerKeepsRequestsApart(t *testing.T) {
	round := Round{
		Stats:  []StatsPoll{{Store: 2}, {Store: 3}},
		Splits: []Split{{2, &statspb.SplitRequest{Region: 2}}, {2, &statspb.SplitRequest{Region: 3}}},
		Polls:  []Poll{{Store: 2}, {Store: 3}},
		Commands: []pdpb.Command{
			{Kind: pdpb.FinishRemoval, Member: 2}, {Kind: pdpb.FinishRemoval, Member: 3}, {Kind: pdpb.FinishPromotion, Member: 2},
			{Kind: pdpb.CancelMove, Move: pdpb.Move{Group: 2}}, {Kind: pdpb.CancelMove, Move: pdpb.Move{Group: 3}},
			{Kind: pdpb.CancelMerge, Merge: pdpb.Merge{Left: 2}}, {Kind: pdpb.CancelMerge, Merge: pdpb.Merge{Left: 3}},
		},
		Steps: []Step{{Group: 2}, {Group: 3}, {Group: 2, Change: pdpb.PeerChange{Epoch: 1}}},
	}
	r := NewRunner(1, &Memory{})
	if first, second := len(r.start(&round)), len(r.start(&round)); first != 16 || second != 0 {
		t.Errorf("started %d requests and then %d, want 16 and 0", first, second)
	}
	for i := range requestsMax {
		round.Steps = append(round.Steps, Step{Group: raftid.GroupID(10 + i)})
	}
	if got := len(r.start(&round)); got != requestsMax-16 {
		t.Errorf("started %d more requests, want %d", got, requestsMax-16)
	}
}

func TestRunnerForgetsWithoutLeadership(t *testing.T) {
	m := newModel(t, 3, 3, 1)
	m.memory.Observe(m.report(&m.dir.Regions[0]))
	r, v := NewRunner(1, &m.memory), m.view()
	if v.Self = 1; !r.Active(v) || len(m.memory.reports) != 1 {
		t.Error("the leader is inactive, or lost its reports")
	}
	if v.Self = 2; r.Active(v) || len(m.memory.reports) != 0 {
		t.Error("a follower is active, or kept its reports")
	}
	if r.Active(View{Self: 1}) {
		t.Error("a leader without a directory is active")
	}
}
