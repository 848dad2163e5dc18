package gateway

import (
	"os"
	"sync"
	"syscall"

	"github.com/prometheus/client_golang/prometheus"
)

// kind is what a metric of etcd's is.
type kind byte

const (
	counterKind kind = iota
	gaugeKind
	histogramKind
)

// silent are the metrics of etcd mechanisms that Braid lacks; docs/operations/metrics.md gives the reasons. They
// read zero, because dashboards, alerts and etcd's own tests look for the names.
var silent = map[string]kind{
	"etcd_debugging_disk_backend_commit_rebalance_duration_seconds":    histogramKind,
	"etcd_debugging_disk_backend_commit_spill_duration_seconds":        histogramKind,
	"etcd_debugging_disk_backend_commit_write_duration_seconds":        histogramKind,
	"etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds": histogramKind,
	"etcd_debugging_snap_save_marshalling_duration_seconds":            histogramKind,
	"etcd_debugging_snap_save_total_duration_seconds":                  histogramKind,
	"etcd_debugging_store_expires_total":                               counterKind,
	"etcd_debugging_store_watch_requests_total":                        counterKind,
	"etcd_debugging_store_watchers":                                    gaugeKind,
	"etcd_grpc_proxy_cache_hits_total":                                 gaugeKind,
	"etcd_grpc_proxy_cache_keys_total":                                 gaugeKind,
	"etcd_grpc_proxy_cache_misses_total":                               gaugeKind,
	"etcd_grpc_proxy_events_coalescing_total":                          counterKind,
	"etcd_grpc_proxy_watchers_coalescing_total":                        gaugeKind,
	"etcd_mvcc_db_open_read_transactions":                              gaugeKind,
	"etcd_server_heartbeat_send_failures_total":                        counterKind,
	"etcd_snap_fsync_duration_seconds":                                 histogramKind,
}

// silentCollectors returns one collector for each silent metric.
func silentCollectors() []prometheus.Collector {
	const help = "Always zero: a part of etcd that does not exist here."
	var list []prometheus.Collector
	for name, k := range silent {
		switch k {
		case counterKind:
			list = append(list, prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help}))
		case gaugeKind:
			list = append(list, prometheus.NewGauge(prometheus.GaugeOpts{Name: name, Help: help}))
		case histogramKind:
			list = append(list, prometheus.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: []float64{1}}))
		}
	}
	return list
}

// openFiles counts the file descriptors of this process at the moment of a scrape; the limit is 0
// where the system does not tell.
func openFiles() float64 {
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return 0
	}
	return float64(len(entries))
}

func openFilesMax() float64 {
	var l syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &l); err != nil {
		return 0
	}
	return float64(l.Cur)
}

// processCollectors are the gauges that etcd has beside Prometheus' own of the process.
func processCollectors() []prometheus.Collector {
	return []prometheus.Collector{
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "os_fd_used", Help: "The number of open file descriptors."}, openFiles),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "os_fd_limit", Help: "The limit of open file descriptors."}, openFilesMax),
	}
}

// leaderChanges counts changes of the placement group's leader as they show from one scrape to the
// next: its raft term rises with each election, so none is missed in between.
type leaderChanges struct {
	mu    sync.Mutex
	term  uint64
	count uint64
}

func (l *leaderChanges) see(term uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term == 0 {
		l.term, l.count = term, min(term, 1) // the first leader is a change too
	}
	if term > l.term {
		l.count += term - l.term
		l.term = term
	}
	return l.count
}
