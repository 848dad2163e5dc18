package members

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/placement"
)

// There can be many thousands of regions, so labels name only those that lack voters.
var (
	descMembers   = prometheus.NewDesc("braid_members", "Members by whether this node reaches them.", []string{"state"}, nil)
	descRegions   = prometheus.NewDesc("braid_regions", "Regions of the cluster.", nil, nil)
	descDegraded  = prometheus.NewDesc("braid_regions_underreplicated", "Regions with fewer reachable voters than they should have.", nil, nil)
	descNoSpare   = prometheus.NewDesc("braid_groups_without_spare_voter", "Raft groups in which a voter is unreachable, and one more failure would cost the quorum.", nil, nil)
	descRepairDue = prometheus.NewDesc("braid_scheduler_repair_due_seconds", "Time until the replicas of all unreachable members may be rebuilt elsewhere, on PD's leader. It is --store-repair-after while all are up, and -1 if no repair will begin.", nil, nil)
	descMissing   = prometheus.NewDesc("braid_region_missing_voters", "Voters that a region lacks, and what it waits for, on PD's leader.", []string{"region", "reason"}, nil)
	descReplicas  = prometheus.NewDesc("braid_region_replicas", "Replicas assigned to this node.", nil, nil)
	descWaiting   = prometheus.NewDesc("braid_placement_waiting_groups", "Raft groups with an unfinished move, merge or membership change, on PD's leader.", nil, nil)
	descActive    = prometheus.NewDesc("braid_scheduler_active", "1 if the scheduler runs on this node.", nil, nil)
	descPaused    = prometheus.NewDesc("braid_scheduler_paused", "1 while the scheduler is paused.", nil, nil)
	descRunning   = prometheus.NewDesc("braid_scheduler_operators_running", "Unfinished operators.", []string{"kind"}, nil)
	descHotSpots  = prometheus.NewDesc("braid_scheduler_hot_spots", "Busy regions that no split would relieve.", nil, nil)
	descStoreSize = prometheus.NewDesc("braid_scheduler_store_bytes", "Size of a store's voters once running operators finish.", []string{"store", "name"}, nil)
	descStoreLoad = prometheus.NewDesc("braid_scheduler_store_load", "Requests per second on a store once running operators finish.", []string{"store", "name", "role"}, nil)
)

var operatorKinds = []placement.OperatorKind{placement.MoveReplica, placement.TransferLeader, placement.SplitRegion, placement.MergeRegions}

// metrics reads placement state at each scrape, without asking other nodes.
type metrics struct {
	s        *Service
	finished *prometheus.CounterVec
	rounds   prometheus.Histogram
}

func newMetrics(s *Service) *metrics {
	m := &metrics{
		s: s,
		finished: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "braid_scheduler_operators_total", Help: "Finished operators: done, aborted, or declined if a split would not help.",
		}, []string{"kind", "result"}),
		rounds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "braid_placement_round_duration_seconds", Help: "Time of one planning round.", Buckets: prometheus.ExponentialBuckets(0.0001, 4, 8),
		}),
	}
	for _, k := range operatorKinds {
		m.finished.WithLabelValues(k.String(), "done")
		m.finished.WithLabelValues(k.String(), "aborted")
	}
	m.finished.WithLabelValues(placement.SplitRegion.String(), "declined")
	return m
}

// Metrics returns the collector of the placement and scheduler metrics.
func (s *Service) Metrics() prometheus.Collector { return s.metrics }

func (m *metrics) countFinished(o *placement.Operator) {
	result := "aborted"
	switch {
	case o.Result == placement.ResultDone:
		result = "done"
	case o.Declined():
		result = "declined"
	}
	m.finished.WithLabelValues(o.Kind.String(), result).Inc()
}

func (m *metrics) Describe(ch chan<- *prometheus.Desc) {
	m.finished.Describe(ch)
	m.rounds.Describe(ch)
	for _, d := range []*prometheus.Desc{
		descMembers, descRegions, descDegraded, descNoSpare, descRepairDue, descMissing, descReplicas, descWaiting, descActive, descPaused, descRunning, descHotSpots, descStoreSize, descStoreLoad,
	} {
		ch <- d
	}
}

func (m *metrics) Collect(ch chan<- prometheus.Metric) {
	m.finished.Collect(ch)
	m.rounds.Collect(ch)
	m.collectMembers(ch)
	m.collectRegions(ch)
	m.collectScheduler(ch)
}

func (m *metrics) collectMembers(ch chan<- prometheus.Metric) {
	members, up := m.s.cfg.Peers.Table().Members, 0
	for _, member := range members {
		up += oneIf(m.s.cfg.Peers.Alive(member.ID))
	}
	ch <- gauge(descMembers, up, "up")
	ch <- gauge(descMembers, len(members)-up, "down")
}

func (m *metrics) collectRegions(ch chan<- prometheus.Metric) {
	v, dynamic := m.s.view()
	d := v.Directory
	if d == nil {
		return
	}
	var degraded, local int
	for i := range d.Regions {
		r := &d.Regions[i]
		voters := r.Voters()
		want, live := len(voters), 0
		if dynamic {
			want = membership.VotersWanted(d, r.ID)
		}
		for _, store := range voters {
			live += oneIf(v.Alive(store))
		}
		_, assigned := r.PeerOn(m.s.cfg.Peers.Self)
		degraded += oneIf(live < want)
		local += oneIf(assigned)
	}
	noSpare := 0
	for g := range membership.Groups(d) {
		noSpare += oneIf(len(g.Indispensable(v.Alive)) > 0)
	}
	ch <- gauge(descNoSpare, noSpare)
	ch <- gauge(descRegions, len(d.Regions))
	ch <- gauge(descDegraded, degraded)
	ch <- gauge(descReplicas, local)
}

func (m *metrics) collectScheduler(ch chan<- prometheus.Metric) {
	m.s.mu.Lock()
	status, active := m.s.memory.Status()
	repairDue, repairPlanned := m.s.memory.RepairDue()
	waits := m.s.waits
	m.s.mu.Unlock()

	if repairPlanned {
		ch <- gauge(descRepairDue, repairDue.Seconds())
	} else if active {
		ch <- gauge(descRepairDue, -1)
	}

	waiting := placement.MainWaits(waits)
	if d := m.s.cfg.Oracle.Directory(); active && d.Cluster != nil {
		want := membership.VotersWanted(d, raftid.FirstRegion)
		for i := range d.Regions {
			if r := &d.Regions[i]; len(r.Voters()) < want {
				ch <- gauge(descMissing, want-len(r.Voters()), strconv.FormatUint(uint64(r.ID), 10), cmp.Or(waiting[r.ID].Reason, "a change is in progress"))
			}
		}
	}
	table := m.s.cfg.Peers.Table()
	ch <- gauge(descWaiting, len(waiting))
	ch <- gauge(descActive, oneIf(active))
	ch <- gauge(descPaused, oneIf(table.Paused))
	ch <- gauge(descHotSpots, len(status.HotSpots))
	running := map[placement.OperatorKind]int{}
	for _, o := range status.Operators {
		running[o.Kind] += oneIf(o.Result == "")
	}
	for _, k := range operatorKinds {
		ch <- gauge(descRunning, running[k], k.String())
	}
	for _, st := range status.Stores {
		member, _ := table.Member(st.ID)
		id, name := strconv.FormatUint(uint64(st.ID), 16), strings.ToValidUTF8(member.Name, "?")
		ch <- gauge(descStoreSize, st.Bytes, id, name)
		ch <- gauge(descStoreLoad, st.LeaderLoad, id, name, "leader")
		ch <- gauge(descStoreLoad, st.ReplicaLoad, id, name, "replica")
	}
}

func gauge[T int | uint64 | float64](d *prometheus.Desc, value T, labels ...string) prometheus.Metric {
	return prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(value), labels...)
}

func oneIf(b bool) int {
	if b {
		return 1
	}
	return 0
}
