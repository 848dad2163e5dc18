package members

import (
	"context"
	"errors"
	"testing"

	"go.uber.org/zap"

	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/router"
)

func TestForbiddenRemovalDoesNotRaiseClusterVersion(t *testing.T) {
	s := New(Config{
		Logger: zap.NewNop(),
		Table:  func() *pdpb.Cluster { return &pdpb.Cluster{Level: pdpb.LevelStatic} },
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
