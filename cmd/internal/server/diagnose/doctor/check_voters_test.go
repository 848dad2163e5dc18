package doctor

import (
	"fmt"
	"slices"
	"testing"

	"braid/cmd/internal/rpc/adminpb"
	"braid/pd/placement"
)

func TestLearnerThatIsBeingFilled(t *testing.T) {
	s := healthy()
	s.Members[2].State = "learner" // it is a peer of every group
	left := &adminpb.Backlog{Copies: 2, Bytes: 3 << 20}
	s.node(1).Scheduler = &adminpb.SchedulerStatusResponse{
		Progress: &adminpb.CopyProgress{Left: left}, Stores: []*adminpb.StoreLoad{{Id: s.Members[2].Id, Incoming: left}},
	}
	d := Diagnose(s.Survey)
	if len(d.Findings) != 1 || d.Findings[0].Evidence[0] != "it has yet to receive 3.0 MiB in 2 replica(s)" || d.Findings[0].Next[0].Command != "braid store list" {
		t.Errorf("findings: %+v", d.Findings)
	}
	if d.Copying == nil || d.Copying.BytesLeft != left.Bytes {
		t.Errorf("progress: %+v", d.Copying)
	}
}

func TestMissingVoters(t *testing.T) {
	for _, tc := range []struct {
		name  string
		waits []*adminpb.Wait
		want  []string
	}{
		{"no reason", nil, []string{
			"warning [3 2] too few voters in 2 regions: the placement group's leader gave no reason [1 of 3 voters in region 3 2 of 3 voters in region 2]",
		}},
		{"two reasons", []*adminpb.Wait{{Group: 2, Store: 3, Reason: placement.WaitCopying}, {Group: 3, Store: 4, Reason: placement.WaitNoSpace}}, []string{
			"critical [3] too few voters in 1 region: " + placement.WaitNoSpace + " [1 of 3 voters in region 3 waiting for n4]",
			"warning [2] too few voters in 1 region: copying data [2 of 3 voters in region 2 waiting for n3]",
		}},
	} {
		s := healthy()
		s.RegionVoters = 3
		if d := Diagnose(s.Survey); d.Status != Healthy {
			t.Fatalf("with all voters: %+v", d.Findings)
		}
		s.Regions[0].Peers[2].Role = adminpb.Peer_LEARNER
		s.Regions[1].Peers = s.Regions[1].Peers[:1]
		s.node(1).Scheduler = &adminpb.SchedulerStatusResponse{Waits: tc.waits}
		var got []string
		for _, f := range Diagnose(s.Survey).Findings {
			got = append(got, fmt.Sprint(f.Severity, " ", f.Regions, " ", f.Summary, " ", f.Evidence))
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}
