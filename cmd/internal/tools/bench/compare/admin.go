package compare

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/admin"
	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/cluster"
	"braid/internal/backoff"
)

const (
	// callTimeout is long, because a saturated node responds slowly.
	callTimeout = 30 * time.Second
	// schedulerQuiet outlasts what precedes an operator: the scheduler's averaging of rates, its three seconds of
	// patience and the sampling of split keys.
	schedulerQuiet = 15 * time.Second
	// unloadedQuiet is enough for a cluster without load, which has no rates to average.
	unloadedQuiet = 5 * time.Second
)

// ask connects to the first node for a few calls.
func (s *servers) ask(ctx context.Context, call func(context.Context, *clientv3.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	conns, err := s.dial(ctx, 1)
	if err != nil {
		return err
	}
	defer bench.CloseAll(conns)
	return call(ctx, conns[0])
}

func adminOf(c *clientv3.Client) adminpb.AdminClient {
	return adminpb.NewAdminClient(c.ActiveConnection())
}

func (s *servers) revision(ctx context.Context, opts ...clientv3.OpOption) (revision int64, err error) {
	err = s.ask(ctx, func(ctx context.Context, c *clientv3.Client) error {
		resp, err := c.Get(ctx, "\x00", opts...)
		if err != nil {
			return fmt.Errorf("failed to read the revision: %w", err)
		}
		revision = resp.Header.Revision
		return nil
	})
	return revision, err
}

// regions returns none for a system that has no regions.
func (s *servers) regions(ctx context.Context) (regions []*adminpb.Region, err error) {
	if !s.system.hasRegions() {
		return nil, nil
	}
	err = s.ask(ctx, func(ctx context.Context, c *clientv3.Client) error {
		return admin.EachRegion(ctx, adminOf(c), false, func(r *adminpb.Region) error {
			regions = append(regions, r)
			return nil
		})
	})
	if err != nil {
		return nil, fmt.Errorf("failed to list the regions: %w", err)
	}
	return regions, nil
}

// leaders says which nodes lead, by their indices.
type leaders struct {
	main    int   // leads PD, or the only group
	regions []int // how many each node leads
}

// leadersAmong asks these servers which of the nodes lead.
func (s *servers) leadersAmong(ctx context.Context, nodes []cluster.Node) (leaders, error) {
	l := leaders{main: -1, regions: make([]int, len(nodes))}
	nodeOf := map[uint64]int{} // a store has the ID of its member
	err := s.ask(ctx, func(ctx context.Context, c *clientv3.Client) error {
		members, errMembers := c.MemberList(ctx)
		status, errStatus := c.Status(ctx, c.Endpoints()[0])
		if err := errors.Join(errMembers, errStatus); err != nil {
			return fmt.Errorf("failed to find the leader: %w", err)
		}
		for _, m := range members.Members {
			if i := slices.IndexFunc(nodes, func(n cluster.Node) bool { return n.Name == m.Name }); i >= 0 {
				nodeOf[m.ID] = i
			}
		}
		node, ok := nodeOf[status.Leader]
		if !ok {
			return errors.New("the cluster has no leader")
		}
		l.main = node
		return nil
	})
	if err != nil {
		return l, err
	}
	regions, err := s.regions(ctx)
	for _, r := range regions {
		if node, ok := nodeOf[r.LeaderStore]; ok {
			l.regions[node]++
		}
	}
	return l, err
}

// pauseScheduler does nothing for a system that has no regions.
func (s *servers) pauseScheduler(ctx context.Context, pause bool) error {
	if !s.system.hasRegions() {
		return nil
	}
	return s.ask(ctx, func(ctx context.Context, c *clientv3.Client) error {
		if _, err := adminOf(c).PauseScheduler(ctx, &adminpb.PauseSchedulerRequest{Resume: !pause}); err != nil {
			return fmt.Errorf("failed to pause or resume the scheduler: %w", err)
		}
		return nil
	})
}

func (s *servers) schedulerStatus(ctx context.Context) (st *adminpb.SchedulerStatusResponse, err error) {
	err = s.ask(ctx, func(ctx context.Context, c *clientv3.Client) (err error) {
		st, err = adminOf(c).SchedulerStatus(ctx, &adminpb.SchedulerStatusRequest{})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("failed to read the scheduler's status: %w", err)
	}
	return st, nil
}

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

// awaitScheduler waits, for at most limit, until the scheduler has been quiet for a time.
func (s *servers) awaitScheduler(ctx context.Context, quiet, limit time.Duration) error {
	if !s.system.hasRegions() {
		return nil
	}
	watch := &schedulerWatch{quiet: quiet}
	for end := time.Now().Add(limit); time.Now().Before(end); {
		st, err := s.schedulerStatus(ctx)
		if err != nil || watch.finished(st, time.Now()) {
			return err
		}
		if err := backoff.Sleep(ctx, 500*time.Millisecond); err != nil {
			return err
		}
	}
	s.note(fmt.Sprintf("the scheduler has not finished after %s; continuing", limit))
	return nil
}
