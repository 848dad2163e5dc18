package peering

import (
	"errors"
	"testing"

	"go.uber.org/zap"

	"braid/cmd/internal/base/disk/datadir"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
)

// A copy of a member's directory that responds at another member's URL must not outdate the original.
func TestCopyAtAnotherURL(t *testing.T) {
	agent := func(self raftid.StoreID, runs ...uint64) *Agent {
		id := datadir.Identity{
			Format: pdpb.LevelStatic, ClusterID: 9, StoreID: self, Founders: []pdpb.Store{{ID: 1}, {ID: 2}, {ID: 3}},
			Started: map[raftid.StoreID]datadir.Run{1: {}, 2: {}, 3: {}},
		}
		for _, r := range runs {
			id.CountStart(r)
		}
		return NewAgent(Config{Dir: dirWith(t, id), Identity: id, Logger: zap.NewNop(), Stop: func(err error) { t.Error(err) }})
	}
	witness, original := agent(1, 1), agent(2, 10)
	dial := func(to raftid.StoreID, responder *Agent) error {
		return witness.Introduce(to, func(request []byte) ([]byte, error) { return responder.Respond(t.Context(), request) })
	}
	if err := dial(2, original); err != nil {
		t.Errorf("the original: %v", err)
	}
	if err := dial(3, agent(2, 10, 20)); !errors.Is(err, transport.ErrWrongPeer) {
		t.Errorf("the copy: got %v, want %v", err, transport.ErrWrongPeer)
	}
	if err := dial(2, original); err != nil {
		t.Errorf("the original after the copy: %v", err)
	}
}
