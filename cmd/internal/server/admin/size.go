package admin

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"braid/cmd/internal/server/admin/clustersize"
	"braid/internal/raftid"
)

// sizeTimeout is how long a member that hangs can delay a scrape.
const sizeTimeout = 500 * time.Millisecond

// SizeMetrics returns the collector of the whole cluster's size.
func (s *Server) SizeMetrics() prometheus.Collector {
	return &clustersize.Metrics{Measure: s.measureSize, Leads: func() bool {
		leader, _ := s.cfg.Oracle.Leader()
		return leader == s.cfg.Peers.Self
	}}
}

// measureSize is ClusterStatus without the reports of all groups' leaders.
func (s *Server) measureSize() *clustersize.Size {
	d := s.cfg.Oracle.Directory()
	if d == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), sizeTimeout)
	defer cancel()
	v := View{Cluster: d.Cluster, Regions: d.Regions}
	v.Scheduler, _ = s.cfg.Placement.SchedulerStatus(ctx) // it only refines an estimate, and a single group has none
	resp, disks := v.Status(s.pdStatus()), s.cfg.Store.Disk.OfMembers(context.Background(), sizeTimeout)
	for _, st := range resp.Stores {
		st.Disk = disks[raftid.StoreID(st.Id)]
	}
	return clustersize.FromStatus(resp)
}
