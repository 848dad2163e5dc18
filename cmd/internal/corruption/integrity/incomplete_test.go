package integrity

import (
	"errors"
	"testing"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

func TestOnlyLiveLearnersExcuseAnIncompleteComparison(t *testing.T) {
	region := pdpb.Descriptor{ID: 2, Peers: []pdpb.Peer{{Store: 1, Role: pdpb.Voter}, {Store: 2, Role: pdpb.Voter}, {Store: 3, Role: pdpb.Learner}}}
	noCopy := errors.New("region not found")
	for _, tc := range []struct {
		failures map[raftid.StoreID]error
		listed   int
	}{
		{map[raftid.StoreID]error{3: noCopy}, 0},
		{map[raftid.StoreID]error{3: errDown}, 1},
		{map[raftid.StoreID]error{2: noCopy, 3: noCopy}, 1},
		{nil, 1},
	} {
		var list incomplete
		list.add(&comparison{region: region, failures: tc.failures})
		if len(list) != tc.listed {
			t.Errorf("with the failures %v, the list is %v", tc.failures, list)
		}
	}
}
