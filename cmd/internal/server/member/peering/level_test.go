package peering

import (
	"errors"
	"strings"
	"testing"

	"go.uber.org/zap"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/admission"
	"braid/cmd/internal/server/member/admission/admissionpb"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// agentAtLevel2 belongs to a cluster with the members 1 and 2, from which 3 was removed.
func agentAtLevel2(t *testing.T, self raftid.StoreID, promised pdpb.Level) *Agent {
	table := &pdpb.Cluster{Version: 4, Level: pdpb.LevelMembership, Removed: []raftid.StoreID{3},
		Members: []pdpb.Member{{Store: pdpb.Store{ID: 1}}, {Store: pdpb.Store{ID: 2}}}}
	id := datadir.Identity{Format: promised, ClusterID: 9, StoreID: self, Table: table}
	return NewAgent(Config{Dir: dirWith(t, id), Identity: id, Logger: zap.NewNop(), Stop: func(err error) { t.Error(err) }})
}

func TestPromiseRefusesOlderRelease(t *testing.T) {
	old := &admissionpb.Status{ClusterId: 9, StoreId: 2, Joining: true, LevelMax: 2, LevelPromised: 2}
	if err := agentAtLevel2(t, 1, pdpb.LevelMembership).meet(old, true); err != nil {
		t.Errorf("before the promise: %v", err)
	}
	if err := agentAtLevel2(t, 1, pdpb.LevelDirect).meet(old, true); err == nil || !strings.Contains(err.Error(), "cluster version 3: upgrade it") {
		t.Errorf("after the promise: %v", err)
	}
}

func TestRemovedMemberRaisesNothing(t *testing.T) {
	if err := agentAtLevel2(t, 3, pdpb.LevelMembership).advance(t.Context(), pdpb.LevelMax); !errors.Is(err, admission.ErrRemoved) {
		t.Errorf("got %v", err)
	}
}
