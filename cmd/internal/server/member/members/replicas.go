package members

import (
	"context"
	"fmt"
	"time"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/adminpb"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// roomRetry is the pause before a scheduler that lacks statistics is asked again.
const roomRetry = 250 * time.Millisecond

// SetReplicas changes the replica setting (N7), and returns the previous one. It does not wait for the groups.
func (s *Service) SetReplicas(ctx context.Context, replicas int) (previous int, err error) {
	if s.singleGroup() {
		return 0, pdpb.RefusedSingleGroup
	}
	if err := s.Sync(ctx); err != nil {
		return 0, err
	}
	previous = s.cfg.Peers.Table().Replicas
	return previous, s.submit(ctx, pdpb.Command{Kind: pdpb.SetReplicas, Replicas: replicas})
}

// checkRoom asks the scheduler, which alone knows the sizes of all regions.
func (s *Service) checkRoom(ctx context.Context, req *adminpb.ReplicaRoomRequest) error {
	for {
		room, err := askScheduler(ctx, s, &replicaRoomCall, req)
		switch {
		case err != nil:
			return err
		case room.LackingBytes > 0:
			return fmt.Errorf("%w: they would take %.1f MiB, of which %.1f MiB do not fit; see braid scheduler status",
				pdpb.RefusedNoRoom, float64(room.NeededBytes)/(1<<20), float64(room.LackingBytes)/(1<<20))
		case room.Known:
			return nil
		}
		if err := task.Sleep(ctx, roomRetry); err != nil {
			return fmt.Errorf("the scheduler does not know the sizes of the regions and disks yet: %w", err)
		}
	}
}

func (s *Service) localRoom(_ context.Context, req *adminpb.ReplicaRoomRequest) (*adminpb.ReplicaRoomResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var leaving []raftid.StoreID
	for _, id := range req.WithoutStores {
		leaving = append(leaving, raftid.StoreID(id))
	}
	room, known := s.memory.Room(int(req.Replicas), leaving...)
	// Release 0.9 refuses a removal unless WithoutStores is set.
	return &adminpb.ReplicaRoomResponse{Known: known, NeededBytes: room.Needed, LackingBytes: room.Lacking, WithoutStores: true}, nil
}
