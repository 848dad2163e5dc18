package store

import (
	"context"
	"sync"
	"time"

	"braid/gateway"
	"braid/pd/pdpb/statspb"
	"braid/pd/placement"
	"braid/region/host"
	"braid/router/regionclient"
)

// Load serves the scheduler's requests.
type Load struct {
	standing *Standing
	cfg      *Config
	client   *regionclient.Client
	disk     *Disk
	reporter host.Reporter
	origin   time.Time

	mu           sync.Mutex
	sampled, cpu time.Duration  // when the process's CPU time was last read, and its value
	background   time.Duration  // the part of it that background work had used
	served       gateway.Served // at that time
}

func newLoad(cfg *Config, client *regionclient.Client, disk *Disk, standing *Standing) *Load {
	return &Load{
		cfg: cfg, standing: standing, client: client, disk: disk, origin: time.Now(), cpu: cfg.CPUUsed(), background: cfg.Budget.CPUUsed(),
		reporter: host.Reporter{Host: cfg.Host, Sizer: cfg.Engine, Keys: cfg.Engine.Counts(), Interval: cfg.StatsInterval},
	}
}

// Stats reports the load and size of the store and its regions.
func (s *Load) Stats(_ context.Context, req *statspb.StatsRequest) (*statspb.StoreStats, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, cpu, background := time.Since(s.origin), s.cfg.CPUUsed(), s.cfg.Budget.CPUUsed()
	stats, err := s.reporter.Stats(req, now)
	if err != nil {
		return nil, err
	}
	stats.Zone, stats.CatchingUp = s.cfg.Zone, !s.cfg.CaughtUp()
	stats.DiskUsed, stats.DiskCapacity = s.cfg.Space.Status().ForScheduler()
	stats.RefusesCopies = s.cfg.Space.Data.RefusesCopies(time.Now())
	stats.LogicalBytes, stats.QuotaBytes = uint64(max(s.disk.DBSize(), 0)), uint64(max(s.cfg.QuotaBytes, 0))
	capacity := float64(max(now-s.sampled, 1)) * s.cfg.CPUs()
	stats.Cpu, stats.BackgroundCpu = float64(cpu-s.cpu)/capacity, float32(float64(background-s.background)/capacity)
	elapsed, served := max(now-s.sampled, s.cfg.StatsInterval/2), s.cfg.Served()
	reportUtilization(stats, s.cfg, elapsed)
	stats.DeferredWrites = placement.Rates(s.cfg.Deferred(), elapsed)
	stats.Clients = &statspb.ClientDemand{
		Requests:       float32(float64(served.Requests-s.served.Requests) / elapsed.Seconds()),
		WatchResponses: float32(float64(served.WatchResponses-s.served.WatchResponses) / elapsed.Seconds()),
	}
	stats.LastChoice, stats.HeldBack = s.standing.report(), string(s.cfg.Budget.HeldBack())
	s.sampled, s.cpu, s.background, s.served = now, cpu, background, served
	return stats, nil
}

// Split chooses keys and splits a region at them.
func (s *Load) Split(ctx context.Context, req *statspb.SplitRequest) (*statspb.SplitResponse, error) {
	resp, err := s.reporter.SplitKeys(req, time.Since(s.origin))
	if err != nil || resp.Outcome != statspb.SplitResponse_SPLIT {
		return resp, err
	}
	// From the right, so that each split is of the old region, which has a leader.
	for i := len(resp.Keys) - 1; i >= 0; i-- {
		ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
		_, _, err := s.client.Split(ctx, s.cfg.Oracle.Client, resp.Keys[i], true)
		if cancel(); err != nil {
			return nil, err
		}
	}
	return resp, nil
}
