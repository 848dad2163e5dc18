package members

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/member/join"
	"braid/gateway"
	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/router"
)

const (
	// proposeRetry is the pause before a command is proposed again, typically during an election.
	proposeRetry = 50 * time.Millisecond
	// confirmTimeout bounds the check that a refusal rests on the current table. Without a quorum it stands.
	confirmTimeout = time.Second
	// promoteGrace is how long a running learner may take to catch up before its promotion is refused. A new
	// learner serves clients a moment before its replicas exist.
	promoteGrace = 2 * time.Second
)

// AddMember returns the id of a new member once it is in the table.
func (s *Service) AddMember(ctx context.Context, peerURLs []string, learner bool) (uint64, error) {
	id := join.NewID(ctx)
	return uint64(id), s.submit(ctx, pdpb.Command{
		Kind: pdpb.AddMember, Member: id, PeerURLs: peerURLs, Learner: learner, LearnersMax: s.cfg.LearnersMax,
	})
}

// UpdateMember replaces a member's peer URLs.
func (s *Service) UpdateMember(ctx context.Context, id uint64, peerURLs []string) error {
	return s.submit(ctx, pdpb.Command{Kind: pdpb.UpdateMember, Member: raftid.StoreID(id), PeerURLs: peerURLs})
}

// PromoteMember returns once the learner's replicas vote (N2).
func (s *Service) PromoteMember(ctx context.Context, id uint64) error {
	cmd := pdpb.Command{Kind: pdpb.PromoteMember, Member: raftid.StoreID(id)}
	if err := s.submit(ctx, cmd); err != nil {
		return err
	}
	return s.awaitPromotion(ctx, cmd.Member)
}

// RemoveMember returns once no group needs the member, so that its disk may be wiped (N3).
func (s *Service) RemoveMember(ctx context.Context, id uint64) error {
	cmd := pdpb.Command{Kind: pdpb.RemoveMember, Member: raftid.StoreID(id)}
	if err := s.submit(ctx, cmd); err != nil {
		return err
	}
	return s.awaitRemoval(ctx, cmd.Member)
}

// DrainStore starts or ends the draining of a store. It does not wait for replicas to move.
func (s *Service) DrainStore(ctx context.Context, store uint64, drain bool) error {
	cmd := pdpb.Command{Kind: pdpb.UndrainMember, Member: raftid.StoreID(store)}
	if drain {
		cmd.Kind = pdpb.DrainMember
	}
	return s.submit(ctx, cmd)
}

// MoveRegion starts a move. It does not wait for it.
func (s *Service) MoveRegion(ctx context.Context, region, from, to uint64) error {
	move := pdpb.Move{Group: raftid.GroupID(region), From: raftid.StoreID(from), To: raftid.StoreID(to)}
	return s.submit(ctx, pdpb.Command{Kind: pdpb.StartMove, Move: move})
}

// CancelMove abandons a region's move, unless the target votes already.
func (s *Service) CancelMove(ctx context.Context, region uint64) error {
	return s.submit(ctx, pdpb.Command{Kind: pdpb.CancelMove, Move: pdpb.Move{Group: raftid.GroupID(region)}})
}

// MergeRegions starts a merge of two adjacent regions, given in key order. It does not wait for it.
func (s *Service) MergeRegions(ctx context.Context, left, right uint64) error {
	return s.submit(ctx, pdpb.Command{Kind: pdpb.StartMerge, Merge: pdpb.Merge{Left: pdpb.RegionID(left), Right: pdpb.RegionID(right)}})
}

// CancelMerge abandons a region's merge, unless it has committed.
func (s *Service) CancelMerge(ctx context.Context, region uint64) error {
	return s.submit(ctx, pdpb.Command{Kind: pdpb.CancelMerge, Merge: pdpb.Merge{Left: pdpb.RegionID(region)}})
}

// EnsurePDVoter returns once a store votes in the placement group, if need be in place of another one. It
// overrides an unfinished earlier request. At level 1 it does nothing.
func (s *Service) EnsurePDVoter(ctx context.Context, store raftid.StoreID) error {
	v, ok := s.view()
	if !ok {
		return nil
	}
	if stale, ok := placement.StaleLeaderMove(v.Directory.Cluster, store); ok && v.Alive(store) {
		if err := s.submit(ctx, pdpb.Command{Kind: pdpb.CancelMove, Move: stale}); err != nil {
			return err
		}
		v, _ = s.view()
	}
	if v.Directory.Cluster.PD.HasRole(store, pdpb.Voter) {
		return nil
	}
	leader, _ := s.cfg.Oracle.Leader()
	move := placement.LeaderMove(v, leader, store, s.cfg.Zone)
	if err := s.submit(ctx, pdpb.Command{Kind: pdpb.StartMove, Move: move}); err != nil {
		return err
	}
	return await(ctx, func() bool {
		current, _ := s.cfg.Peers.Table().MoveOf(move.Group)
		return current != move
	})
}

// Sync returns once the local member table includes every change that completed before the call.
func (s *Service) Sync(ctx context.Context) error {
	res, _, err := s.propose(ctx, &pdpb.Command{Kind: pdpb.ReadTable})
	if err != nil {
		return err
	}
	return s.awaitTable(ctx, res.Cluster)
}

// awaitTable waits until the node's table and directory are as new as c. A removed node gets no more directories.
func (s *Service) awaitTable(ctx context.Context, c *pdpb.Cluster) error {
	if c == nil {
		return pdpb.RefusedLevel
	}
	return await(ctx, func() bool {
		v, ok := s.view()
		table := s.cfg.Peers.Table()
		return ok && min(v.Directory.Cluster.Version, table.Version) >= c.Version || table.IsRemoved(s.cfg.Peers.Self)
	})
}

// submit orders a command and waits until it shows locally.
func (s *Service) submit(ctx context.Context, cmd pdpb.Command) error {
	err := await(ctx, func() bool { _, ok := s.view(); return ok })
	if err == nil {
		err = s.checkAndPropose(ctx, &cmd)
	}
	if _, settling := errors.AsType[membership.SettlingError](err); settling && gateway.IsJoin(ctx) {
		s.cfg.Logger.Info("a joining node has to wait for members that have just connected", zap.Error(err))
		return err
	}
	if err != nil {
		s.cfg.Logger.Warn("membership request failed", append(commandFields("request", &cmd), zap.Error(err))...)
		return err
	}
	s.cfg.Logger.Info("membership request accepted", commandFields("request", &cmd)...)
	return nil
}

// checkAndPropose starts over until the checks and the command have met the same version of the table.
func (s *Service) checkAndPropose(ctx context.Context, cmd *pdpb.Command) error {
	for began := time.Now(); ; {
		v, _ := s.view()
		cmd.IfVersion = v.Directory.Cluster.Version
		if err := s.check(ctx, v, cmd); err != nil {
			catchingUp := errors.Is(err, pdpb.RefusedLearnerNotReady) && v.Alive(cmd.Member) && time.Since(began) < promoteGrace
			if catchingUp && task.Sleep(ctx, proposeRetry) == nil || s.outdated(ctx, cmd.IfVersion) {
				continue
			}
			return err
		}
		if err := router.CheckPermit(ctx); err != nil {
			return err
		}
		res, repeated, err := s.propose(ctx, cmd)
		if err != nil {
			return err
		}
		if err := s.awaitTable(ctx, res.Cluster); err != nil {
			return err
		}
		if res.Refusal != pdpb.RefusedStale {
			return res.Err()
		}
		if repeated && membership.InEffect(res.Cluster, cmd) {
			return nil // an attempt whose response was lost has changed the table
		}
	}
}

func (s *Service) check(ctx context.Context, v placement.View, cmd *pdpb.Command) error {
	if cmd.Kind == pdpb.AddMember {
		if err := join.CheckName(ctx, v.Directory.Cluster); err != nil {
			return err
		}
	}
	if s.cfg.Strict {
		checkStrict := membership.CheckStrict
		if cmd.Kind == pdpb.AddMember && gateway.IsJoin(ctx) {
			checkStrict = membership.CheckJoin
		}
		if err := checkStrict(v.Directory.Cluster, cmd, s.cfg.Peers.Self, s.cfg.Connected); err != nil {
			return err
		}
	}
	var reports []pdpb.GroupReport
	if cmd.Kind == pdpb.PromoteMember {
		reports = s.allReports(ctx, v.Directory)
	}
	if err := placement.Check(v, cmd, reports); err != nil {
		return err
	}
	if cmd.Kind == pdpb.SetReplicas && cmd.Replicas > v.Directory.Cluster.Replicas {
		return s.checkRoom(ctx, &adminpb.ReplicaRoomRequest{Replicas: uint32(cmd.Replicas)})
	}
	return nil
}

// outdated reports whether there is a table newer than version, which the node then has.
func (s *Service) outdated(ctx context.Context, version uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	return s.Sync(ctx) == nil && s.cfg.Oracle.Directory().Cluster.Version > version
}

// propose repeats a command until it is known to be applied. IfVersion keeps it from taking effect twice.
func (s *Service) propose(ctx context.Context, cmd *pdpb.Command) (res order.EventResult, repeated bool, err error) {
	event := order.Event{Kind: order.EventCluster, Command: new(*cmd)} // a copy: a failed attempt may still be queued
	for {
		if res, err = s.cfg.Oracle.Propose(ctx, event); err == nil {
			return res, repeated, nil
		}
		if table := s.cfg.Peers.Table(); table.IsRemoved(s.cfg.Peers.Self) && membership.InEffect(table, cmd) {
			return order.EventResult{Cluster: table}, true, nil // nobody responds to a removed member
		}
		if ended := task.Sleep(ctx, proposeRetry); ended != nil {
			return res, repeated, fmt.Errorf("%w (last attempt: %v)", ended, err)
		}
		repeated = true
	}
}
