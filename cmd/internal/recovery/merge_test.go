package recovery

import (
	"strings"
	"testing"

	"braid/internal/raftid"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// merge continues the story: regions 2 and 3 freeze and become region 5, which puts n at revision 5.
func (s *story) merge() {
	cut := func(events ...order.Event) {
		s.append(raftid.PDGroup, (&pd.Entry{Cut: &order.CutProposal{Events: events}}).Append(nil))
	}
	command := func(kind pdpb.CommandKind, attempt pdpb.AttemptID) order.Event {
		return order.Event{Kind: order.EventCluster, Command: &pdpb.Command{Kind: kind, Merge: pdpb.Merge{Left: 2, Right: 3, Attempt: attempt}}}
	}
	raise := &pdpb.Command{Kind: pdpb.RaiseLevel, Level: pdpb.LevelMembership, Replicas: 3, PD: pdpb.Descriptor{ID: raftid.PDGroup, Peers: s.regions[0].Peers}}
	cut(order.Event{Kind: order.EventAllocIDs, N: 1}, order.Event{Kind: order.EventCluster, Command: raise}, command(pdpb.StartMerge, 0), command(pdpb.OpenMerge, 0))
	for _, id := range []pdpb.RegionID{2, 3} {
		s.order(id, regionpb.Entry{Prepares: []regionpb.Prepared{{Attempt: 5, Participants: pdpb.FreezeParticipants(id)}}})
	}
	cut(command(pdpb.CommitMerge, 5))
	s.order(5, put("n", 0))
}

func TestRecoverAcrossMerge(t *testing.T) {
	for _, c := range []struct {
		name    string
		missing map[raftid.GroupID]int
		want    string
	}{
		{"committed", nil, "revision 5 of 5: a@2 b@3 n@5 x@3 z@4,"},
		{"the new region's log is lost", map[raftid.GroupID]int{5: 1}, "revision 4 of 5: a@2 b@3 x@3 z@4,"},
		{"frozen and undecided", map[raftid.GroupID]int{raftid.PDGroup: 2, 5: 1}, "revision 4 of 4: a@2 b@3 x@3 z@4,"},
	} {
		s := newStory()
		s.merge()
		if got := recovered(t, Options{Dir: s.write(t, disk{missing: c.missing})}); !strings.Contains(got, c.want) {
			t.Errorf("%s: %s\nwant %s", c.name, got, c.want)
		}
	}
}
