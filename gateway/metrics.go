package gateway

import (
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/version"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/gateway/auth"
)

// clientVersionsMax bounds the label values that clients may create by what they send.
const clientVersionsMax = 64

// metrics are those of etcd's names that have a meaning here, so that its dashboards and alerts
// work. They live in the registry of the Config and nowhere else. Where etcd counts what a member
// applies, operations of clients of this gateway are counted, because no member applies everything.
type metrics struct {
	ranges, puts, deletes, txns prometheus.Counter

	sentBytes, receivedBytes      prometheus.Counter
	healthSuccess, healthFailures prometheus.Counter
	slow, failed                  prometheus.Counter // requests that took long, writes whose fate is unknown
	promotions                    prometheus.Counter
	promoteFailures               *prometheus.CounterVec
	hashes, fullHashes            prometheus.Histogram
	snapshots, defrags            prometheus.Histogram
	defragging, putBytes          prometheus.Gauge
	checks                        *prometheus.GaugeVec
	checksTotal                   *prometheus.CounterVec

	leases     *leaseMetrics
	watchSends watchSendMetrics

	times   map[string]*requestTimes // by full method
	clients *prometheus.CounterVec

	known   atomic.Pointer[map[clientKey]prometheus.Counter] // copied on write
	knownMu sync.Mutex                                       // for writers
}

type clientKey struct{ kind, version string }

func newCounter(name, help string) prometheus.Counter {
	return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
}

func newGauge(name, help string) prometheus.Gauge {
	return prometheus.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
}

// newHistogram returns a histogram whose bucket bounds double.
func newHistogram(name, help string, firstBound float64, buckets int) prometheus.Histogram {
	return prometheus.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: prometheus.ExponentialBuckets(firstBound, 2, buckets)})
}

func newMetrics(cfg *Config, limits *limits) (*metrics, error) {
	m := &metrics{
		ranges:         newCounter("etcd_mvcc_range_total", "Total number of ranges of clients of this member."),
		puts:           newCounter("etcd_mvcc_put_total", "Total number of puts of clients of this member."),
		deletes:        newCounter("etcd_mvcc_delete_total", "Total number of deletes of clients of this member."),
		txns:           newCounter("etcd_mvcc_txn_total", "Total number of transactions of more than one operation of clients of this member."),
		sentBytes:      newCounter("etcd_network_client_grpc_sent_bytes_total", "The total number of bytes sent to grpc clients."),
		receivedBytes:  newCounter("etcd_network_client_grpc_received_bytes_total", "The total number of bytes received from grpc clients."),
		healthSuccess:  newCounter("etcd_server_health_success", "The total number of successful health checks"),
		healthFailures: newCounter("etcd_server_health_failures", "The total number of failed health checks"),
		slow:           newCounter("etcd_server_slow_apply_total", "The total number of unary requests that took longer than is normal."),
		failed:         newCounter("etcd_server_proposals_failed_total", "The total number of writes that ended without an answer: no leader, or timed out."),
		promotions:     newCounter("etcd_server_learner_promote_successes", "The total number of successful learner promotions requested from this member."),
		promoteFailures: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "etcd_server_learner_promote_failures", Help: "The total number of failed learner promotions requested from this member."}, []string{"Reason"}),
		hashes:     newHistogram("etcd_mvcc_hash_rev_duration_seconds", "The time that HashKV took.", .01, 15),
		fullHashes: newHistogram("etcd_mvcc_hash_duration_seconds", "The time that Hash took.", .01, 15),
		snapshots:  newHistogram("etcd_disk_backend_snapshot_duration_seconds", "Time to make a snapshot and send it to a client.", .01, 17),
		defrags:    newHistogram("etcd_disk_backend_defrag_duration_seconds", "The time that Defragment took.", .1, 13),
		defragging: newGauge("etcd_disk_defrag_inflight", "Defragment requests in progress."),
		putBytes:   newGauge("etcd_debugging_mvcc_total_put_size_in_bytes", "Total size of the keys and values in puts of clients of this member."),
		leases:     newLeaseMetrics(cfg.Leases),
		watchSends: newWatchSendMetrics(),
		checks: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "etcd_server_healthcheck", Help: "The result of each kind of healthcheck."}, []string{"type", "name"}),
		checksTotal: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "etcd_server_healthchecks_total", Help: "The total number of each kind of healthcheck."}, []string{"type", "name", "status"}),
		clients: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "etcd_server_client_requests_total", Help: "The total number of client requests per client version."},
			[]string{"type", "client_api_version"}),
	}
	durations := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "etcd_server_request_duration_seconds", Help: "Response latency distribution in seconds for each type.",
		Buckets: prometheus.ExponentialBuckets(0.001, 2, 14),
	}, []string{"type", "success"})
	m.known.Store(&map[clientKey]prometheus.Counter{})
	m.times = map[string]*requestTimes{}
	for method, name := range map[string]string{
		pb.KV_Range_FullMethodName: "Range", pb.KV_Put_FullMethodName: "Put", pb.KV_DeleteRange_FullMethodName: "DeleteRange",
		pb.KV_Txn_FullMethodName: "Txn", pb.KV_Compact_FullMethodName: "Compaction",
	} {
		m.times[method] = &requestTimes{failed: m.failed, durations: [2]prometheus.Observer{
			durations.WithLabelValues(name, "false"), durations.WithLabelValues(name, "true"),
		}}
	}
	rangeTime := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "etcd_server_range_duration_seconds", Help: "Latency of Range requests, including the wait for a read point.",
		Buckets: prometheus.ExponentialBuckets(0.0001, 2, 20),
	}, []string{"success"})
	m.times[pb.KV_Range_FullMethodName].ranges = [2]prometheus.Observer{rangeTime.WithLabelValues("false"), rangeTime.WithLabelValues("true")}
	err := register(cfg.Registry,
		m.fullHashes, m.snapshots, m.defrags, m.defragging, m.putBytes, m.leases, rangeTime,
		m.watchSends.response, m.watchSends.perEvent, m.watchSends.control, m.watchSends.progress,
		m.ranges, m.puts, m.deletes, m.txns, m.sentBytes, m.receivedBytes, m.healthSuccess, m.healthFailures, m.promotions, m.promoteFailures,
		m.slow, m.failed, m.hashes, m.checks, m.checksTotal, m.clients, durations, &clusterCollector{cluster: cfg.Cluster, disk: cfg.Disk, auth: cfg.Auth}, &watchCollector{hub: cfg.Watches},
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "etcd_debugging_auth_revision", Help: "The current revision of auth store."},
			func() float64 { return float64(cfg.Auth.Revision()) }))
	err = errors.Join(err, register(cfg.Registry, slices.Concat(limits.collectors(), processCollectors(), silentCollectors(), cfg.Storage.collectors())...))
	if err != nil {
		return nil, fmt.Errorf("gateway: %w", err)
	}
	// The node may have registered these for itself.
	for _, c := range []prometheus.Collector{collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{})} {
		var already prometheus.AlreadyRegisteredError
		if err := cfg.Registry.Register(c); err != nil && !errors.As(err, &already) {
			return nil, fmt.Errorf("gateway: %w", err)
		}
	}
	return m, nil
}

func register(r *prometheus.Registry, list ...prometheus.Collector) error {
	for _, c := range list {
		if err := r.Register(c); err != nil {
			return err
		}
	}
	return nil
}

// requestTimes are the latency metrics of one method of the KV service. Index 1 is for success.
type requestTimes struct {
	durations [2]prometheus.Observer
	ranges    [2]prometheus.Observer // only of Range
	failed    prometheus.Counter
}

// observe does nothing on nil.
func (t *requestTimes) observe(took time.Duration, err error) {
	if t == nil {
		return
	}
	success := 0
	if err == nil {
		success = 1
	}
	t.durations[success].Observe(took.Seconds())
	if o := t.ranges[success]; o != nil {
		o.Observe(took.Seconds())
	} else if code := status.Code(err); code == codes.Unavailable || code == codes.DeadlineExceeded {
		t.failed.Inc()
	}
}

// countClient counts a request by the API version its client claims.
func (m *metrics) countClient(kind, client string) {
	key := clientKey{kind, client}
	if c, ok := (*m.known.Load())[key]; ok {
		c.Inc()
		return
	}
	m.knownMu.Lock()
	defer m.knownMu.Unlock()
	known := *m.known.Load()
	if len(known) >= clientVersionsMax {
		m.clients.WithLabelValues(kind, "other").Inc()
		return
	}
	next := maps.Clone(known)
	next[key] = m.clients.WithLabelValues(kind, client)
	next[key].Inc()
	m.known.Store(&next)
}

func (m *metrics) countPut(r *pb.PutRequest) {
	m.puts.Inc()
	m.putBytes.Add(float64(len(r.GetKey()) + len(r.GetValue())))
}

// countTxn counts what a transaction did, by its response.
func (m *metrics) countTxn(req *pb.TxnRequest, resp *pb.TxnResponse) {
	if n := m.countOps(req, resp); n > 1 {
		m.txns.Inc()
	}
}

func (m *metrics) countOps(req *pb.TxnRequest, resp *pb.TxnResponse) int {
	branch := req.GetFailure()
	if resp.Succeeded {
		branch = req.GetSuccess()
	}
	n := 0
	for i, op := range resp.Responses[:min(len(resp.Responses), len(branch))] {
		n++
		switch o := op.Response.(type) {
		case *pb.ResponseOp_ResponseRange:
			m.ranges.Inc()
		case *pb.ResponseOp_ResponsePut:
			m.countPut(branch[i].GetRequestPut())
		case *pb.ResponseOp_ResponseDeleteRange:
			m.deletes.Inc()
		case *pb.ResponseOp_ResponseTxn:
			n += m.countOps(branch[i].GetRequestTxn(), o.ResponseTxn) - 1
		}
	}
	return n
}

// clusterCollector shows what the Cluster says at the moment of the scrape.
type clusterCollector struct {
	disk    Disk
	cluster Cluster
	auth    *auth.Store // may be nil
	changes leaderChanges
}

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, labels, nil)
}

var (
	descHasLeader = desc("etcd_server_has_leader", "Whether or not a leader exists. 1 is existence, 0 is not.")
	descIsLeader  = desc("etcd_server_is_leader", "Whether or not this member is a leader. 1 if is, 0 otherwise.")
	descIsLearner = desc("etcd_server_is_learner", "Whether or not this member is a learner. 1 if is, 0 otherwise.")
	descChanges   = desc("etcd_server_leader_changes_seen_total", "The number of leader changes seen, of the placement group.")
	descVersion   = desc("etcd_server_version", "Which version is running. 1 for 'server_version' label with current version.", "server_version")
	descGoVersion = desc("etcd_server_go_version", "Which Go version server is running with. 1 for 'server_go_version' label with current version.", "server_go_version")
	descID        = desc("etcd_server_id", "Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID.", "server_id")
	descCluster   = desc("etcd_cluster_version", "Which version is running. 1 for 'cluster_version' label with current cluster version", "cluster_version")
	descQuota     = desc("etcd_server_quota_backend_bytes", "The quota in bytes; without one, the database size that would fill the disk.")
	descAlarms    = desc("etcd_debugging_server_alarms", "1 for each active alarm.", "server_id", "alarm_type")
	descCommitted = desc("etcd_server_proposals_committed_total", "The total number of consensus proposals committed, in the placement group.")
	descApplied   = desc("etcd_server_proposals_applied_total", "The total number of consensus proposals applied, in the placement group.")
	descSize      = desc("etcd_mvcc_db_total_size_in_bytes", "Total size of the data in bytes.")
	descInUse     = desc("etcd_mvcc_db_total_size_in_use_in_bytes", "Total size of the data logically in use in bytes.")
	descRevision  = desc("etcd_debugging_mvcc_current_revision", "The current revision of store.")
	descKeys      = desc("etcd_debugging_mvcc_keys_total", "Total number of keys.")
	descFloor     = desc("etcd_debugging_mvcc_compact_revision", "The revision of the last compaction in store.")
)

func (c *clusterCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		descHasLeader, descIsLeader, descIsLearner, descChanges, descVersion, descGoVersion, descID, descCluster, descQuota,
		descCommitted, descApplied, descSize, descInUse, descRevision, descFloor, descKeys, descAlarms,
	} {
		ch <- d
	}
}

func (c *clusterCollector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	yes := func(b bool) float64 {
		if b {
			return 1
		}
		return 0
	}
	leader := c.cluster.Leader()
	gauge(descHasLeader, yes(leader != 0))
	gauge(descIsLeader, yes(leader != 0 && leader == c.cluster.MemberID()))
	gauge(descIsLearner, yes(c.cluster.IsLearner()))
	ch <- prometheus.MustNewConstMetric(descChanges, prometheus.CounterValue, float64(c.changes.see(c.cluster.RaftTerm())))
	gauge(descVersion, 1, version.Version)
	gauge(descGoVersion, 1, runtime.Version())
	gauge(descID, 1, strconv.FormatUint(c.cluster.MemberID(), 16))
	if v := c.cluster.ClusterVersion(); v != "" {
		gauge(descCluster, 1, version.Cluster(v))
	}
	gauge(descQuota, reportedQuota(c.cluster, c.disk))
	for _, a := range c.auth.Alarms() {
		gauge(descAlarms, 1, strconv.FormatUint(a.MemberID, 16), a.Alarm.String())
	}
	gauge(descCommitted, float64(c.cluster.RaftIndex()))
	gauge(descApplied, float64(c.cluster.RaftAppliedIndex()))
	total, inUse := reportedSize(c.cluster, c.disk)
	gauge(descSize, float64(total))
	gauge(descInUse, float64(inUse))
	gauge(descRevision, float64(c.cluster.Revision()))
	gauge(descFloor, float64(c.cluster.CompactRevision()))
	gauge(descKeys, float64(c.cluster.Keys()))
}
