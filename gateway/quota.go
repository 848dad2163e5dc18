package gateway

import (
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
)

// What requests count for against the quota: etcd's estimates.
const (
	leaseOverhead = 64
	kvOverhead    = 256
)

func costOfPut(r *pb.PutRequest) int64 { return int64(kvOverhead + len(r.Key) + len(r.Value)) }

// cost is that of a transaction's dearer branch.
func cost(r *pb.TxnRequest) int64 {
	var branches [2]int64
	for i, branch := range [...][]*pb.RequestOp{r.Success, r.Failure} {
		for _, op := range branch {
			switch o := op.Request.(type) {
			case *pb.RequestOp_RequestPut:
				branches[i] += costOfPut(o.RequestPut)
			case *pb.RequestOp_RequestTxn:
				branches[i] += cost(o.RequestTxn)
			}
		}
	}
	return max(branches[0], branches[1])
}

// fits refuses what does not fit into this member's disk or quota, and raises the alarm by which all members refuse.
func (s *Server) fits(ctx context.Context, cost int64) error {
	if cost == 0 {
		return nil
	}
	quota := s.cfg.Cluster.DBSizeQuota()
	if err := s.fitsDisk(ctx); err != nil || quota <= 0 {
		return err
	}
	if size, _ := s.cfg.Cluster.DBSize(); size+cost < quota {
		return nil
	}
	size, err := collectedSize(ctx, &s.cfg)
	if err != nil {
		return rpctypes.ErrGRPCNoSpace // this member has no room now, but that is no reason to stop the others
	}
	if size+cost < quota {
		return nil
	}
	s.raiseNoSpace(ctx, size, quota)
	return rpctypes.ErrGRPCNoSpace
}

// uncollectedQuotas is what a member can hold before its MVCC GC has run: a full quota from before a compaction, and
// another from after it.
const uncollectedQuotas = 2

// collectedSize is the size that decides on an alarm. A member that catches up applies a compaction and the writes
// after it at once, and so holds more than its peers ever did until its MVCC GC has run. That may never happen, as when
// one of its regions has no quorum, so it explains only so much.
func collectedSize(ctx context.Context, cfg *Config) (int64, error) {
	waiting, cancel := context.WithTimeout(ctx, cfg.RequestTimeout)
	defer cancel()
	err := cfg.AwaitCollected(waiting)
	size, _ := cfg.Cluster.DBSize()
	if err == nil || size/uncollectedQuotas >= cfg.Cluster.DBSizeQuota() {
		return size, nil
	}
	if ctx.Err() == nil {
		cfg.Logger.Warn("member is at its quota; not raising NOSPACE until its MVCC GC has caught up", zap.Error(err))
	}
	return 0, err
}

// quotaEvery is how long writes that enter at other members can exceed this member's quota unnoticed.
const quotaEvery = 100 * time.Millisecond

// watchQuota raises the alarm when this member outgrows its quota. The member that admitted the
// writes may hold less data, or none. As in etcd, a cleared alarm returns only with the next write.
func (s *Server) watchQuota(size int64) {
	ctx := s.untilStop()
	tick := time.NewTicker(quotaEvery)
	defer tick.Stop()
	noSpace := func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_NOSPACE }
	for undecided := false; ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		before, quota := size, s.cfg.Cluster.DBSizeQuota()
		size, _ = s.cfg.Cluster.DBSize()
		if quota <= 0 || size < quota || size <= before && !undecided || slices.ContainsFunc(s.cfg.Auth.Alarms(), noSpace) {
			undecided = false
			continue
		}
		collected, err := collectedSize(ctx, &s.cfg)
		undecided = err != nil
		if err == nil && collected >= quota {
			size = collected
			s.raiseNoSpace(ctx, size, quota)
		}
	}
}

func (s *Server) untilStop() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	s.serving.Go(func() {
		<-s.stopping
		cancel()
	})
	return ctx
}

func (s *Server) raiseNoSpace(ctx context.Context, size, quota int64) {
	s.raiseAlarm(ctx, zap.Int64("current-db-size-bytes", size), zap.Int64("quota-backend-bytes", quota))
}

// raiseAlarm raises NOSPACE for this member, and reports whether it succeeded.
func (s *Server) raiseAlarm(ctx context.Context, why ...zap.Field) bool {
	rctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	alarm := &pb.AlarmMember{MemberID: s.cfg.Cluster.MemberID(), Alarm: pb.AlarmType_NOSPACE}
	if _, _, err := s.cfg.Auth.SetAlarm(rctx, alarm, true, why...); err != nil {
		s.cfg.Logger.Warn("failed to raise NOSPACE alarm", zap.Error(err))
		return false
	}
	return true
}
