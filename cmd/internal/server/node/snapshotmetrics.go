package node

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"braid/internal/raftid"
)

// snapshotMetrics registers etcd's series for one direction of snapshots, and returns the transport's hook for them.
func snapshotMetrics(registry prometheus.Registerer, direction, label string) func(raftid.StoreID) func(error) {
	with, prefix, labels := promauto.With(registry), "etcd_network_snapshot_"+direction, []string{label}
	running := with.NewGaugeVec(prometheus.GaugeOpts{Name: prefix + "_inflights_total", Help: "Snapshots in transfer."}, labels)
	succeeded := with.NewCounterVec(prometheus.CounterOpts{Name: prefix + "_success", Help: "Snapshots that were transferred."}, labels)
	failed := with.NewCounterVec(prometheus.CounterOpts{Name: prefix + "_failures", Help: "Snapshots that were interrupted or refused."}, labels)
	seconds := with.NewHistogramVec(prometheus.HistogramOpts{
		Name: prefix + "_total_duration_seconds", Help: "Time to transfer a snapshot.",
		Buckets: prometheus.ExponentialBuckets(0.1, 2, 10), // etcd's
	}, labels)
	return func(id raftid.StoreID) func(error) {
		peer, began := strconv.FormatUint(uint64(id), 16), time.Now()
		running.WithLabelValues(peer).Inc()
		return func(err error) {
			running.WithLabelValues(peer).Dec()
			if err != nil {
				failed.WithLabelValues(peer).Inc()
				return
			}
			succeeded.WithLabelValues(peer).Inc()
			seconds.WithLabelValues(peer).Observe(time.Since(began).Seconds())
		}
	}
}
