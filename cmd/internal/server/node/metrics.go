package node

import (
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"braid/gateway"
	"braid/internal/raftid"
	"braid/mvcc/engine"
	"braid/pd"
	"braid/pd/early"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
)

// metrics are the node's own, named braid_<package>_..., beside the gateway's.
type metrics struct {
	registry  prometheus.Registerer
	syncTime  prometheus.Histogram
	fsyncTime prometheus.Histogram // the same under etcd's name and in its buckets
	syncBytes prometheus.Counter
	syncCount prometheus.Counter
	// etcd's name for syncBytes, which is a gauge there.
	writtenGauge        prometheus.Gauge
	cutTime             prometheus.Histogram
	cutRegions          prometheus.Histogram
	cutBytes            prometheus.Histogram
	cutRevs             prometheus.Histogram
	earlyCuts, verdicts *prometheus.CounterVec
	peerSent            *prometheus.CounterVec
	peerRecv            *prometheus.CounterVec
	peerFailed          *prometheus.CounterVec
	peerRecvFailed      *prometheus.CounterVec
	peerDisconnects     *prometheus.CounterVec
	peerDrops           *prometheus.CounterVec
	peerMessages        *prometheus.CounterVec
	peerDials           *prometheus.CounterVec
	peerRTT             *prometheus.HistogramVec

	readPointTime prometheus.Histogram
	sharedGets    prometheus.Histogram
	storage       *gateway.StorageMetrics

	// The verdicts' counters, so that the hot path does not look labels up.
	byVerdict [8]prometheus.Counter
}

func newMetrics(registry prometheus.Registerer) *metrics {
	hist := func(name, help string, buckets []float64) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets})
	}
	vec := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	seconds := prometheus.ExponentialBuckets(0.0001, 2, 16)
	counts := prometheus.ExponentialBuckets(1, 2, 16)
	m := &metrics{
		registry:     registry,
		syncTime:     hist("braid_raftstore_wal_sync_duration_seconds", "Time of one write and sync of the log, which covers all groups that had something to write.", seconds),
		syncBytes:    prometheus.NewCounter(prometheus.CounterOpts{Name: "braid_raftstore_wal_written_bytes_total", Help: "Bytes written to the log."}),
		syncCount:    prometheus.NewCounter(prometheus.CounterOpts{Name: "braid_raftstore_wal_records_total", Help: "Records written to the log."}),
		writtenGauge: prometheus.NewGauge(prometheus.GaugeOpts{Name: "etcd_disk_wal_write_bytes_total", Help: "Bytes written to the log."}),
		cutTime:      hist("braid_pd_cut_duration_seconds", "Time from proposing a cut to applying it, on pd's leader.", seconds),
		cutRegions:   hist("braid_pd_cut_regions", "Regions in a cut.", counts),
		cutBytes:     hist("braid_pd_cut_bytes", "Size of a cut in pd's log.", prometheus.ExponentialBuckets(32, 2, 16)),
		cutRevs:      hist("braid_pd_cut_revisions", "Revisions that a cut gave out.", counts),
		verdicts:     vec("braid_pd_reports_total", "Reports of regions by what they were worth.", "verdict"),
		earlyCuts:    vec("braid_pd_early_cuts_total", "Cuts that were proposed before their entries had committed, by outcome.", "outcome"),
		peerSent:     vec("etcd_network_peer_sent_bytes_total", "The total number of bytes sent to peers.", "To"),
		peerRecv:     vec("etcd_network_peer_received_bytes_total", "The total number of bytes received from peers.", "From"),
		peerFailed:   vec("etcd_network_peer_sent_failures_total", "The total number of send failures from peers.", "To"),
		peerDrops:    vec("braid_raftstore_transport_dropped_total", "Frames that found their queue full or their peer away.", "To"),
		peerMessages: vec("braid_raftstore_transport_sent_messages_total", "Messages written to peer connections. A batch counts once.", "kind"),
		peerDials:    vec("braid_raftstore_transport_dials_total", "Attempts to open a peer connection, including tunnels and their hops.", "stream"),
		peerRTT: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "etcd_network_peer_round_trip_time_seconds", Help: "Round-trip time of pings to a peer.", Buckets: seconds,
		}, []string{"To"}),
		readPointTime: hist("braid_order_read_point_duration_seconds", "Time that a linearizable read waited for its read point.", seconds),
		sharedGets:    hist("braid_shared_read_gets", "Gets that were served by one shared read of a region.", prometheus.ExponentialBuckets(1, 2, 6)),
		storage:       gateway.NewStorageMetrics(),

		peerRecvFailed:  vec("etcd_network_peer_received_failures_total", "The total number of receive failures from peers.", "From"),
		peerDisconnects: vec("etcd_network_disconnected_peers_total", "The total number of disconnected peers.", "Local", "Remote"),
	}
	for v := range m.byVerdict {
		m.byVerdict[v] = m.verdicts.WithLabelValues(order.Verdict(v).String())
	}
	m.fsyncTime = hist("etcd_disk_wal_fsync_duration_seconds", "Time of one write and sync of the log.", prometheus.ExponentialBuckets(0.001, 2, 14))
	registry.MustRegister(m.fsyncTime, m.writtenGauge, m.syncTime, m.syncBytes, m.syncCount, m.cutTime, m.cutRegions, m.cutBytes, m.cutRevs,
		m.verdicts, m.earlyCuts, m.peerSent, m.peerRecv, m.peerFailed, m.peerRecvFailed, m.peerDisconnects, m.peerDrops, m.peerMessages, m.peerDials, m.peerRTT, m.readPointTime, m.sharedGets)
	return m
}

// watchEngine exports what the engine writes to its files.
func (m *metrics) watchEngine(e *engine.Engine) {
	m.registry.MustRegister(
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "braid_mvcc_engine_flushed_bytes_total", Help: "Bytes written by flushes of the state engine."},
			func() float64 { return float64(e.Metrics().FlushedBytes) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "braid_mvcc_engine_wasted_steps_total", Help: "Deleted and overwritten records that reads stepped over."},
			func() float64 { return float64(e.Metrics().WastedSteps) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "braid_mvcc_engine_compacted_bytes_total", Help: "Bytes written by LSM compaction, including rewritten blob files."},
			func() float64 { return float64(e.Metrics().CompactedBytes) }))
}

func (m *metrics) onSync(d time.Duration, records, bytes int) {
	m.syncTime.Observe(d.Seconds())
	m.fsyncTime.Observe(d.Seconds())
	m.syncCount.Add(float64(records))
	m.syncBytes.Add(float64(bytes))
	m.writtenGauge.Add(float64(bytes))
}

func (m *metrics) pd() pd.Metrics {
	earlyCuts := map[early.Outcome]prometheus.Counter{}
	for _, o := range []early.Outcome{early.Kept, early.Dropped} {
		earlyCuts[o] = m.earlyCuts.WithLabelValues(o.String())
	}
	return pd.Metrics{
		EarlyCut: func(o early.Outcome) { earlyCuts[o].Inc() },
		Cut: func(s pd.CutStats) {
			if s.Latency > 0 {
				m.cutTime.Observe(s.Latency.Seconds())
			}
			m.cutRegions.Observe(float64(s.Parts))
			m.cutBytes.Observe(float64(s.Bytes))
			m.cutRevs.Observe(float64(s.Revisions))
		},
		Verdict: func(v order.Verdict) {
			if int(v) < len(m.byVerdict) {
				m.byVerdict[v].Inc()
			}
		},
	}
}

func (m *metrics) transport(self raftid.StoreID, members []pdpb.Member) transport.Metrics {
	type counters struct{ sent, recv, failed, dropped, recvFailed, disconnects prometheus.Counter }
	var cache sync.Map // *counters by store id: looking up labels for every message is slow
	of := func(id raftid.StoreID) *counters {
		c, ok := cache.Load(id)
		if !ok {
			l := strconv.FormatUint(uint64(id), 16)
			c = &counters{m.peerSent.WithLabelValues(l), m.peerRecv.WithLabelValues(l), m.peerFailed.WithLabelValues(l), m.peerDrops.WithLabelValues(l),
				m.peerRecvFailed.WithLabelValues(l), m.peerDisconnects.WithLabelValues(strconv.FormatUint(uint64(self), 16), l)}
			cache.Store(id, c)
		}
		return c.(*counters)
	}
	for _, p := range members {
		of(p.ID) // the series exist from the start
	}
	var messages [transport.TrafficKinds]prometheus.Counter
	for kind := range messages {
		messages[kind] = m.peerMessages.WithLabelValues(transport.Traffic(kind).String())
	}
	var dials [transport.StreamKinds]prometheus.Counter
	for stream := range dials {
		dials[stream] = m.peerDials.WithLabelValues(transport.Stream(stream).String())
	}
	return transport.Metrics{
		Message:  func(kind transport.Traffic) { messages[kind].Inc() },
		Dialed:   func(stream transport.Stream) { dials[stream].Inc() },
		Sent:     func(to raftid.StoreID, bytes int) { of(to).sent.Add(float64(bytes)) },
		Received: func(from raftid.StoreID, bytes int) { of(from).recv.Add(float64(bytes)) },
		Failed:   func(to raftid.StoreID) { of(to).failed.Inc() },
		Dropped:  func(to raftid.StoreID, _ transport.Kind) { of(to).dropped.Inc() },
		RoundTrip: func(to raftid.StoreID, took time.Duration) {
			m.peerRTT.WithLabelValues(strconv.FormatUint(uint64(to), 16)).Observe(took.Seconds())
		},
		Disconnected:      func(id raftid.StoreID) { of(id).disconnects.Inc() },
		ReceiveFailed:     func(from raftid.StoreID) { of(from).recvFailed.Inc() },
		SendingSnapshot:   snapshotMetrics(m.registry, "send", "To"),
		ReceivingSnapshot: snapshotMetrics(m.registry, "receive", "From"),
	}
}
