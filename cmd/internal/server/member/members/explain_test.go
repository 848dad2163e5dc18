package members

import (
	"testing"

	"braid/pd/pdpb"
	"braid/pd/placement"
)

func TestCopiesOfAnUnstartedMemberAreUnknown(t *testing.T) {
	c := &pdpb.Cluster{Members: []pdpb.Member{
		{Store: pdpb.Store{ID: 1}, State: pdpb.MemberLearner, Started: true},
		{Store: pdpb.Store{ID: 2}, State: pdpb.MemberLearner},
	}}
	if got := incoming(c, placement.StoreStatus{ID: 1}); got == nil || got.Copies != 0 {
		t.Errorf("a complete learner has %v left", got)
	}
	if got := incoming(c, placement.StoreStatus{ID: 2}); got != nil {
		t.Errorf("an unstarted learner has a known backlog: {%v}", got)
	}
}
