package members

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"braid/cmd/internal/rpc/adminpb"
	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/router"
)

// ReplaceStore adds a member in place of a dead one, and starts the removal of that (N13). It returns the new member.
func (s *Service) ReplaceStore(ctx context.Context, old raftid.StoreID, peerURLs []string) (pdpb.Member, error) {
	var newcomer pdpb.Member
	// Once is enough, and a leader may wait an election timeout for the silent replica.
	reports := sync.OnceValue(func() []pdpb.GroupReport { return s.allReports(ctx, groupsOn(s.cfg.Oracle.Directory(), old)) })
	err := s.drive(ctx, func(v placement.View) (*pdpb.Command, error) {
		id, cmd, err := placement.NextReplacementCommand(v, old, peerURLs, reports())
		newcomer, _ = v.Directory.Cluster.Member(id)
		if cmd == nil {
			return nil, err
		}
		// etcd's strict checks would count both members as missing. The number of running voters does not change.
		return cmd, placement.Check(v, cmd, nil)
	})
	return newcomer, err
}

// StartRemovals checks that the cluster can do without some members, and drains them (N14).
func (s *Service) StartRemovals(ctx context.Context, ids []raftid.StoreID, acceptZoneRisk bool) error {
	return s.drive(ctx, func(v placement.View) (*pdpb.Command, error) {
		if err := s.checkRemovals(ctx, v, ids); err != nil {
			return nil, err
		}
		if !acceptZoneRisk {
			if zone := s.cfg.ZoneRisk(ctx, v.Directory, ids); zone != "" {
				return nil, placement.Denial(fmt.Sprintf("the cluster would no longer survive the loss of zone %q; "+
					"choose members that leave the zones even (braid scheduler status lists them), or give --accept-zone-risk", zone))
			}
		}
		if cmd := placement.NextRemovalCommand(v, ids); cmd != nil && cmd.Kind == pdpb.DrainMember {
			return cmd, nil
		}
		return nil, nil
	})
}

// ContinueRemovals removes those of the members whose turn has come. It returns why the next one has to wait, if a
// check says so.
func (s *Service) ContinueRemovals(ctx context.Context, ids []raftid.StoreID) (waiting string, err error) {
	err = s.drive(ctx, func(v placement.View) (*pdpb.Command, error) {
		if placement.RemovesAllVoters(v.Directory.Cluster, ids) {
			return nil, placement.Denial("other members were removed meanwhile, so no voting member would be left; " +
				"run braid store drain --undo for those that stay")
		}
		cmd := placement.NextRemovalCommand(v, ids)
		switch {
		case cmd == nil:
			return nil, nil
		case cmd.Kind == pdpb.DrainMember:
			return nil, placement.Denial(fmt.Sprintf("the drain of member %s was canceled", cmd.Member))
		}
		return cmd, s.check(ctx, v, cmd)
	})
	if errors.Is(err, pdpb.RefusedUnhealthy) || errors.Is(err, pdpb.RefusedNotEnoughStarted) {
		return err.Error(), nil
	}
	return "", err
}

func (s *Service) checkRemovals(ctx context.Context, v placement.View, ids []raftid.StoreID) error {
	if err := placement.CheckRemovals(v, ids); err != nil {
		return err
	}
	req, staying := &adminpb.ReplicaRoomRequest{}, 0
	for _, m := range v.Directory.Cluster.Members {
		named := slices.Contains(ids, m.ID)
		if named && membership.HasReplicas(v.Directory, m.ID) {
			req.WithoutStores = append(req.WithoutStores, uint64(m.ID))
		}
		if !named && m.CanVote() {
			staying++
		}
	}
	if s.singleGroup() || len(req.WithoutStores) == 0 {
		return nil
	}
	req.Replicas = uint32(min(staying, v.Directory.Cluster.Replicas))
	return s.checkRoom(ctx, req)
}

// drive orders the commands that next derives from the current table, until it has none. Each applies only to the
// version that it was derived from.
func (s *Service) drive(ctx context.Context, next func(placement.View) (*pdpb.Command, error)) error {
	if err := s.Sync(ctx); err != nil {
		return err
	}
	for !s.cfg.Peers.Table().IsRemoved(s.cfg.Peers.Self) {
		v, _ := s.view()
		cmd, err := next(v)
		if err != nil || cmd == nil {
			return err
		}
		if err := router.CheckPermit(ctx); err != nil {
			return err
		}
		cmd.IfVersion = v.Directory.Cluster.Version
		res, _, err := s.propose(ctx, cmd)
		if err != nil {
			return err
		}
		if err := s.awaitTable(ctx, res.Cluster); err != nil {
			return err
		}
		switch res.Refusal {
		case 0:
			s.cfg.Logger.Info("membership request accepted", commandFields("request", cmd)...)
		case pdpb.RefusedStale:
		default:
			return res.Err()
		}
	}
	return errRemoved
}
