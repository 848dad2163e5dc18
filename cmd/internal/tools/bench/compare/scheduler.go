package compare

import (
	"context"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/admin"
	"braid/cmd/internal/tools/bench"
)

// schedulerQuiet outlasts what precedes an operator: the scheduler's averaging of rates, its three seconds of patience
// and the sampling of split keys.
const schedulerQuiet = 15 * time.Second

// schedulerWatch decides when the scheduler has finished.
type schedulerWatch struct {
	quiet   time.Duration
	active  time.Time // when it was last seen working, or the watch began
	started uint64
}

func (w *schedulerWatch) finished(st *adminpb.SchedulerStatusResponse, now time.Time) bool {
	if hasRunningOperator(st) || w.active.IsZero() || st.OperatorsStarted != w.started {
		w.active, w.started = now, st.OperatorsStarted
	}
	return now.Sub(w.active) >= w.quiet
}

func hasRunningOperator(st *adminpb.SchedulerStatusResponse) bool {
	return slices.ContainsFunc(st.GetOperators(), func(o *adminpb.Operator) bool { return o.Result == "" })
}

// withAdmin calls the admin service of the first node.
func (s *servers) withAdmin(ctx context.Context, call func(context.Context, adminpb.AdminClient) error) error {
	ctx, cancel := context.WithTimeout(ctx, goneTimeout)
	defer cancel()
	conns, err := s.dial(ctx, 1)
	if err != nil {
		return err
	}
	defer bench.CloseAll(conns)
	return call(ctx, adminpb.NewAdminClient(conns[0].ActiveConnection()))
}

// schedulerStatus also returns the newest revision that the first node knows.
func (s *servers) schedulerStatus(ctx context.Context) (*adminpb.SchedulerStatusResponse, int64, error) {
	ctx, cancel := context.WithTimeout(ctx, goneTimeout)
	defer cancel()
	conns, err := s.dial(ctx, 1)
	if err != nil {
		return nil, 0, err
	}
	defer bench.CloseAll(conns)
	st, err := adminpb.NewAdminClient(conns[0].ActiveConnection()).SchedulerStatus(ctx, &adminpb.SchedulerStatusRequest{})
	if err != nil {
		return nil, 0, fmt.Errorf("failed to read the scheduler's status: %w", err)
	}
	head, err := conns[0].Get(ctx, tablePrefix, clientv3.WithSerializable())
	if err != nil {
		return nil, 0, fmt.Errorf("failed to read the revision: %w", err)
	}
	return st, head.Header.Revision, nil
}

// pollScheduler reports whether the scheduler has finished.
func (s *servers) pollScheduler(ctx context.Context, w *schedulerWatch) (bool, error) {
	st, _, err := s.schedulerStatus(ctx)
	if err != nil {
		return false, err
	}
	return w.finished(st, time.Now()), nil
}

// nodesWithReplicas counts the nodes that vote in a region.
func (s *servers) nodesWithReplicas(ctx context.Context) (int, error) {
	stores := map[uint64]bool{}
	err := s.withAdmin(ctx, func(ctx context.Context, c adminpb.AdminClient) error {
		return admin.EachRegion(ctx, c, false, func(r *adminpb.Region) error {
			for _, p := range r.Peers {
				if p.Role == adminpb.Peer_VOTER {
					stores[p.Store] = true
				}
			}
			return nil
		})
	})
	if err != nil {
		return 0, fmt.Errorf("failed to list the regions: %w", err)
	}
	return len(stores), nil
}

func (s *servers) pauseScheduler(ctx context.Context, pause bool) error {
	return s.withAdmin(ctx, func(ctx context.Context, c adminpb.AdminClient) error {
		_, err := c.PauseScheduler(ctx, &adminpb.PauseSchedulerRequest{Resume: !pause})
		return err
	})
}
