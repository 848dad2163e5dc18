package store

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"braid/mvcc"
	"braid/region/host"
)

// storeCollector reads the parts' counters when asked.
type storeCollector struct {
	cfg     *Config
	busiest busiestReplicas
}

var (
	descKnownPeers  = prometheus.NewDesc("etcd_network_known_peers", "The current number of known peers.", []string{"Local", "Remote"}, nil)
	descActivePeers = prometheus.NewDesc("etcd_network_active_peers", "The current number of peers that are up.", []string{"Local", "Remote"}, nil)
	descRegionIndex = prometheus.NewDesc("braid_region_applied_index", "Applied raft index of a replica.", []string{"region"}, nil)
	descRegionRev   = prometheus.NewDesc("braid_region_revision", "Last revision applied by a replica.", []string{"region"}, nil)
	descRegionWrite = prometheus.NewDesc("braid_region_writes_total", "Revisions applied by a replica.", []string{"region"}, nil)
	descRegionCross = prometheus.NewDesc("braid_region_cross_commits_total", "Revisions applied by a replica that belong to transactions over several regions.", []string{"region"}, nil)
	descStoreWrites = prometheus.NewDesc("braid_store_writes_total", "Sum of braid_region_writes_total over all replicas; that metric shows only the busiest.", nil, nil)
	descStoreCross  = prometheus.NewDesc("braid_store_cross_commits_total", "Sum of braid_region_cross_commits_total over all replicas.", nil, nil)
	descLeading     = prometheus.NewDesc("braid_region_leaders", "Regions led by this node.", nil, nil)
	descOverlay     = prometheus.NewDesc("braid_region_overlay_bytes", "Bytes of effects that are proposed and have no revision yet, all regions.", nil, nil)
	descOverlayKeys = prometheus.NewDesc("braid_region_overlay_keys", "Keys with such effects.", nil, nil)
	descEvaluated   = prometheus.NewDesc("braid_region_evaluations_total", "Commands evaluated on this node.", nil, nil)
	descDeferred    = prometheus.NewDesc("braid_region_deferred_total", "Evaluations that had to wait for a revision.", nil, nil)
	descApplied     = prometheus.NewDesc("braid_region_applied_total", "Commands applied on this node.", nil, nil)
	descSwept       = prometheus.NewDesc("braid_region_swept_keys_total", "Keys written in batches for large deletions and revocations.", nil, nil)
	descSeals       = prometheus.NewDesc("braid_region_seals_total", "Entries that only sealed order items.", nil, nil)
	descLag         = prometheus.NewDesc("braid_order_lag_entries", "Entries on this store that wait for their place in the order.", nil, nil)
	descCut         = prometheus.NewDesc("braid_order_cut", "Newest cut that reached this store.", nil, nil)
	descHeld        = prometheus.NewDesc("braid_pd_items_held", "Order items that no region has sealed.", nil, nil)
	descGroups      = prometheus.NewDesc("braid_raftstore_groups", "Raft groups of this store.", []string{"state"}, nil)
	descMessages    = prometheus.NewDesc("braid_raftstore_messages_sent_total", "Raft messages sent to other stores.", nil, nil)
	descSnapshots   = prometheus.NewDesc("braid_raftstore_snapshots_total", "Snapshots by what became of them.", []string{"result"}, nil)
	descSegments    = prometheus.NewDesc("braid_raftstore_wal_segments", "Segments of the log that are in use.", nil, nil)
	descRewritten   = prometheus.NewDesc("braid_raftstore_wal_rewritten_bytes_total", "Bytes of live records moved out of old segments.", nil, nil)
	descEngine      = prometheus.NewDesc("braid_mvcc_engine_bytes", "Sizes of the state engine.", []string{"kind"}, nil)
	descReadAmp     = prometheus.NewDesc("braid_mvcc_engine_read_amplification", "Layers of the state engine that a read may have to look into.", nil, nil)
	descMigrated    = prometheus.NewDesc("braid_mvcc_engine_migrated_ratio", "Share of the state engine that has the current format; 1 when the migration is done.", nil, nil)
	descUnseparated = prometheus.NewDesc("braid_mvcc_engine_unseparated_bytes", "Size of received tables whose values have yet to move to blob files.", nil, nil)
	descCounted     = prometheus.NewDesc("braid_mvcc_stored_count_keys", "Live keys that the stored counts cover. A count has to scan the others.", nil, nil)
	descStalls      = prometheus.NewDesc("braid_mvcc_engine_write_stalls_total", "Times the engine stopped writes, or slowed them to its lowest rate.", nil, nil)
)

func (c *storeCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descKnownPeers, descActivePeers, descRegionIndex, descRegionRev, descRegionWrite, descRegionCross, descLeading, descOverlay, descOverlayKeys, descEvaluated,
		descDeferred, descApplied, descSeals, descSwept, descLag, descCut, descHeld, descGroups, descMessages, descSnapshots, descSegments,
		descStoreWrites, descStoreCross, descRewritten, descEngine, descReadAmp, descMigrated, descUnseparated, descCounted, descStalls} {
		ch <- d
	}
}

func (c *storeCollector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	counter := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, v, labels...)
	}
	self := strconv.FormatUint(uint64(c.cfg.Peers.Self), 16)
	for _, p := range c.cfg.Peers.Table().Members { // etcd counts this member among those it knows
		remote := strconv.FormatUint(uint64(p.ID), 16)
		gauge(descKnownPeers, 1, self, remote)
		switch {
		case remote == self:
		case c.cfg.Peers.Alive(p.ID):
			gauge(descActivePeers, 1, self, remote)
		default:
			gauge(descActivePeers, 0, self, remote)
		}
	}
	var leading, overlay, keys, lag int
	var loads []replicaLoad
	replicas, total := c.cfg.Host.Totals()
	for _, h := range replicas {
		st := h.Stats()
		loads = append(loads, replicaLoad{replica: h, id: h.ID(), writes: st.Writes, crossed: st.Crossed})
		if h.Leading() {
			leading++
		}
		overlay += st.InflightSize
		keys += st.OverlayKeys
		lag += st.Window
	}
	for _, l := range c.busiest.choose(loads, time.Now()) {
		id, pos := strconv.FormatUint(uint64(l.id), 10), l.replica.Applied()
		gauge(descRegionIndex, float64(pos.Index), id)
		gauge(descRegionRev, float64(pos.Revision), id)
		counter(descRegionWrite, float64(l.writes), id)
		counter(descRegionCross, float64(l.crossed), id)
	}
	counter(descStoreWrites, float64(total.Writes))
	counter(descStoreCross, float64(total.Crossed))
	gauge(descLeading, float64(leading))
	gauge(descOverlay, float64(overlay))
	gauge(descOverlayKeys, float64(keys))
	gauge(descLag, float64(lag))
	counter(descEvaluated, float64(total.Evaluated))
	counter(descDeferred, float64(total.Deferred))
	counter(descApplied, float64(total.Applied))
	counter(descSwept, float64(total.Swept))
	counter(descSeals, float64(total.Seals))
	gauge(descCut, float64(c.cfg.Oracle.Mark().Cut))
	gauge(descHeld, float64(c.cfg.Oracle.Held()))
	s := c.cfg.Raft.Stats()
	gauge(descGroups, float64(s.Awake), "awake")
	gauge(descGroups, float64(s.Groups-s.Awake), "asleep")
	counter(descMessages, float64(s.Messages))
	counter(descSnapshots, float64(s.SnapshotsSent), "sent")
	counter(descSnapshots, float64(s.SnapshotsFailed), "failed")
	counter(descSnapshots, float64(s.SnapshotsInstalled), "installed")
	w := c.cfg.WAL.Stats()
	gauge(descSegments, float64(w.Segments))
	counter(descRewritten, float64(w.Rewritten))
	e := c.cfg.Engine.Metrics()
	gauge(descEngine, float64(e.LogicalBytes), "logical")
	gauge(descEngine, float64(e.DiskBytes), "disk")
	gauge(descEngine, float64(e.MemTableBytes), "memtable")
	gauge(descEngine, float64(e.CacheBytes), "cache")
	gauge(descReadAmp, float64(e.ReadAmp))
	gauge(descMigrated, c.cfg.Engine.Migrated())
	gauge(descUnseparated, float64(c.cfg.Engine.Reclaimer.UnseparatedBytes()))
	gauge(descCounted, float64(c.cfg.Engine.Counts().SpanKeys(mvcc.Span{})))
	counter(descStalls, float64(e.WriteStalls))
}

// writesLogged bounds the regions that a stopping node names.
const writesLogged = 64

// LogWrites says how the load of this run was spread over the regions: a line for each, those
// written to most first.
func (s *Store) LogWrites() {
	all := s.cfg.Host.All()
	slices.SortFunc(all, func(a, b *host.Replica) int {
		return cmp.Or(cmp.Compare(b.Stats().Writes, a.Stats().Writes), cmp.Compare(a.ID(), b.ID()))
	})
	for _, h := range all[:min(len(all), writesLogged)] {
		st := h.Stats()
		s.cfg.Logger.Info("region write totals", zap.Uint64("region", uint64(h.ID())),
			zap.Uint64("writes", st.Writes), zap.Uint64("cross-region-commits", st.Crossed))
	}
}
