package gateway

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

// leaseMetrics counts each lease event on one member, so that sums over members are cluster totals.
type leaseMetrics struct {
	leases           Leases
	granted, renewed prometheus.Counter
	ttl              prometheus.Histogram
	revoked          atomic.Uint64 // by clients
}

var (
	descLeasesRevoked = desc("etcd_debugging_lease_revoked_total", "Leases revoked through this member, expired ones included.")
	descLeasesExpired = desc("etcd_debugging_server_lease_expired_total", "Leases that expired on this member's timers.")
	descLeases        = desc("braid_leases", "Leases whose timers run on this member.")
	descLeasesOverdue = desc("braid_leases_overdue", "Expired leases that wait for their revocation.")
)

func newLeaseMetrics(leases Leases) *leaseMetrics {
	return &leaseMetrics{
		leases:  leases,
		granted: newCounter("etcd_debugging_lease_granted_total", "Leases granted through this member."),
		renewed: newCounter("etcd_debugging_lease_renewed_total", "Lease renewals through this member."),
		ttl:     newHistogram("etcd_debugging_lease_ttl_total", "TTLs of granted leases, in seconds.", 1, 24),
	}
}

func (m *leaseMetrics) Describe(ch chan<- *prometheus.Desc) { prometheus.DescribeByCollect(m, ch) }

func (m *leaseMetrics) Collect(ch chan<- prometheus.Metric) {
	st := m.leases.Stats()
	ch <- m.granted
	ch <- m.renewed
	ch <- m.ttl
	ch <- prometheus.MustNewConstMetric(descLeasesRevoked, prometheus.CounterValue, float64(m.revoked.Load()+st.Expired))
	ch <- prometheus.MustNewConstMetric(descLeasesExpired, prometheus.CounterValue, float64(st.Expired))
	ch <- prometheus.MustNewConstMetric(descLeases, prometheus.GaugeValue, float64(st.Leases))
	ch <- prometheus.MustNewConstMetric(descLeasesOverdue, prometheus.GaugeValue, float64(st.Overdue))
}
