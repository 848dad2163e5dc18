package members

import (
	"context"
	"errors"
	"testing"

	"go.uber.org/zap"

	"braid/cmd/internal/server/peercall/peercalltest"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/router"
)

func TestForbiddenRemovalDoesNotRaiseClusterVersion(t *testing.T) {
	c := peercalltest.New(t, 2)
	c.Table.Level = pdpb.LevelStatic
	s := New(Config{
		Logger: zap.NewNop(), Peers: c.Endpoints[1], Store: struct{ Store }{},
		EnsureLevel: func(context.Context, raftid.StoreID) error {
			return errors.New("tried to raise the cluster version")
		},
	})
	denied := errors.New("permission denied")
	ctx := router.WithPermit(t.Context(), func(context.Context, pdpb.Fence) (pdpb.Fence, error) { return 0, denied })
	if err := s.RemoveMember(ctx, 2); !errors.Is(err, denied) {
		t.Errorf("got %v, want %v", err, denied)
	}
}
