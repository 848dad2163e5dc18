package node

import (
	"context"
	"sync"
	"time"

	"braid/cmd/internal/admin"
	"braid/cmd/internal/admin/adminpb"
	"braid/leasesvc"
	"braid/pd/pdpb"
	"braid/pd/pdpb/statspb"
	"braid/pd/placement"
	"braid/region/host"
)

func (n *Node) schedulerPolicy() *placement.Policy {
	p := n.tuning.scheduler
	p.SplitBytes, p.RepairAfter, p.Colocate = uint64(max(0, n.cfg.RegionSplitBytes)), max(0, n.cfg.StoreRepairAfter), n.regions.colocates()
	return &p
}

// scheduledStore implements members.Store.
type scheduledStore struct {
	node     *Node
	reporter host.Reporter
	origin   time.Time

	mu           sync.Mutex
	sampled, cpu time.Duration // when the process's CPU time was last read, and its value
}

func newScheduledStore(n *Node) *scheduledStore {
	return &scheduledStore{
		node: n, origin: time.Now(), cpu: n.tuning.cpuUsed(),
		reporter: host.Reporter{Host: n.regions.Host, Sizer: n.engine, Interval: n.tuning.scheduler.Interval},
	}
}

func (s *scheduledStore) Stats(_ context.Context, req *statspb.StatsRequest) (*statspb.StoreStats, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.node.tasks.Context().Err(); err != nil {
		return nil, err
	}
	now, cpu := time.Since(s.origin), s.node.tuning.cpuUsed()
	stats, err := s.reporter.Stats(req, now)
	if err != nil {
		return nil, err
	}
	stats.Zone = s.node.cfg.Zone
	stats.DiskUsed, stats.DiskCapacity = s.node.space.Status().ForScheduler()
	view := clusterView{s.node}
	size, _ := view.DBSize()
	stats.LogicalBytes, stats.QuotaBytes = uint64(max(size, 0)), uint64(view.DBSizeQuota())
	stats.Cpu = float64(cpu-s.cpu) / float64(max(now-s.sampled, 1)) / s.node.cpus
	s.sampled, s.cpu = now, cpu
	return stats, nil
}

func (s *scheduledStore) Split(ctx context.Context, req *statspb.SplitRequest) (*statspb.SplitResponse, error) {
	n := s.node
	if err := n.tasks.Context().Err(); err != nil {
		return nil, err
	}
	resp, err := s.reporter.SplitKeys(req, time.Since(s.origin))
	if err != nil || resp.Outcome != statspb.SplitResponse_SPLIT {
		return resp, err
	}
	ctx, cancel := context.WithTimeout(ctx, n.requestTimeout())
	defer cancel()
	defer context.AfterFunc(n.tasks.Context(), cancel)()
	d := n.oracle.Directory()
	// From the right, so that each split is of the old region, which has a leader.
	for i := len(resp.Keys) - 1; i >= 0; i-- {
		if _, _, err := n.stores.Split(ctx, n.regions.order, resp.Keys[i], d != nil && d.Cluster != nil); err != nil {
			return nil, err
		}
	}
	return resp, nil
}

var _ leasesvc.LoadCounter = leaseCluster{}

func (c leaseCluster) CountRequest(region pdpb.RegionID, lease int64) {
	if r := c.n.regions.Get(region); r != nil && r.Leading() {
		r.CountRenewal(lease)
	}
}

var _ admin.Scheduler = (*adminBackend)(nil)

func (a *adminBackend) PauseScheduler(ctx context.Context, pause bool) error {
	return a.n.membership.PauseScheduler(ctx, pause)
}

func (a *adminBackend) SchedulerStatus(ctx context.Context) (*adminpb.SchedulerStatusResponse, error) {
	return a.n.membership.SchedulerStatus(ctx)
}

func (a *adminBackend) ExplainRegion(ctx context.Context, key []byte) (*adminpb.ExplainRegionResponse, error) {
	return a.n.membership.ExplainRegion(ctx, key)
}
