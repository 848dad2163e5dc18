package members

import (
	"testing"
	"time"

	"braid/pd/pdpb"
)

func TestOnlyAnAdvancingRemovalOutlastsTheTimeout(t *testing.T) {
	groups := []pdpb.Descriptor{{ID: 2, Peers: []pdpb.Peer{{Store: 1}, {Store: 4, Role: pdpb.Learner}}}, {ID: 3}}
	var progress removalProgress
	var now time.Duration
	for _, step := range []struct {
		name      string
		after     time.Duration
		groups    int
		learner   pdpb.PeerReport
		comparing bool
		want      bool
	}{
		{name: "the copy has not begun", groups: 2},
		{name: "it has sent some", groups: 2, learner: pdpb.PeerReport{SnapshotBytes: 100}, want: true},
		{name: "it stands still", groups: 2, learner: pdpb.PeerReport{SnapshotBytes: 100}},
		{name: "it has started over", groups: 2, learner: pdpb.PeerReport{SnapshotBytes: 50}},
		{name: "it is installed", groups: 2, learner: pdpb.PeerReport{Installing: true}, want: true},
		{name: "the disk hangs", after: silentWorkMax, groups: 2, learner: pdpb.PeerReport{Installing: true}},
		{name: "it is compared", groups: 2, learner: pdpb.PeerReport{Copy: true}, comparing: true, want: true},
		{name: "its vote is refused", groups: 2, learner: pdpb.PeerReport{Copy: true}},
		{name: "another group has left", groups: 1, learner: pdpb.PeerReport{Copy: true}, want: true},
	} {
		now += step.after
		step.learner.Store = 4
		reports := []pdpb.GroupReport{{Group: 2, Peers: []pdpb.PeerReport{step.learner}, Comparing: step.comparing}}
		if got := progress.advanced(groups[:step.groups], reports, now); got != step.want {
			t.Errorf("%s: advanced is %t", step.name, got)
		}
	}
}
