package doctor

import (
	"slices"
	"testing"

	"braid/cmd/internal/rpc/adminpb"
)

func TestSpareVoters(t *testing.T) {
	due := func(seconds float64) func(fixture) {
		return func(s fixture) { s.node(1).Values = map[string]float64{string(repairDue): seconds} }
	}
	for outlook, change := range map[string]func(fixture){
		"repair begins within 4m0s":                      due(240),
		"repair has begun":                               due(0),
		"no repair is planned; see --store-repair-after": due(-1),
		"it is not known when repair begins":             func(fixture) {},
		"repair waits until the scheduler is resumed":    func(s fixture) { s.node(1).Scheduler = &adminpb.SchedulerStatusResponse{Paused: true} },
		"no other member can take the missing replicas":  func(s fixture) { s.Members[0].State, s.Members[1].State = "draining", "draining" },
	} {
		s := healthy()
		s.kill(5)
		change(s)
		findings := NewCluster(s.Survey).spareVoters()
		evidence := []string{"a quorum is lost with any one of n3, n4", `region 3 ["m", end): voters n3 up, n4 up, n5 down`}
		if len(findings) != 1 || findings[0].Summary != "no voter to spare in 1 group; "+outlook || !slices.Equal(findings[0].Evidence, evidence) {
			t.Errorf("got %+v, want %q", findings, outlook)
		}
	}

	for name, change := range map[string]func(fixture){
		"two voters without a failure": func(s fixture) { s.Regions[1].Peers = s.Regions[1].Peers[:2] },
		"a learner is down":            func(s fixture) { s.Regions[1].Peers[2].Role = adminpb.Peer_LEARNER; s.kill(5) },
		"one of five is down": func(s fixture) {
			s.Regions[1].Peers = append(s.Regions[1].Peers, &adminpb.Peer{Store: 1}, &adminpb.Peer{Store: 2})
			s.kill(5)
		},
	} {
		s := healthy()
		change(s)
		if findings := NewCluster(s.Survey).spareVoters(); len(findings) > 0 {
			t.Errorf("%s: got %+v", name, findings)
		}
	}
}
