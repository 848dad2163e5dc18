package clustersize

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

var (
	descKeys      = prometheus.NewDesc("braid_cluster_keys", "Keys of the whole cluster, on PD's leader.", nil, nil)
	descLogical   = prometheus.NewDesc("braid_cluster_logical_bytes", "One uncompressed copy of all versions, on PD's leader.", nil, nil)
	descPhysical  = prometheus.NewDesc("braid_cluster_physical_bytes", "Files of all members that respond, on PD's leader.", nil, nil)
	descEstimated = prometheus.NewDesc("braid_cluster_size_estimated", "1 while a member with data does not respond or receives a copy, on PD's leader.", nil, nil)
)

// maxAge keeps frequent scrapes, which need no login, from making work for all members.
const maxAge = 5 * time.Second

// Metrics exports the size on one member, so that a scrape of all of them asks each only once.
type Metrics struct {
	Leads func() bool
	// Measure asks the members. It returns nil if the size is unknown.
	Measure func() *Size

	mu   sync.Mutex
	size *Size
	at   time.Time
}

// Describe implements prometheus.Collector.
func (m *Metrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descKeys, descLogical, descPhysical, descEstimated} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (m *Metrics) Collect(ch chan<- prometheus.Metric) {
	if !m.Leads() {
		return
	}
	s := m.recent()
	if s == nil {
		return
	}
	var estimated uint64
	if s.Estimated {
		estimated = 1
	}
	for desc, value := range map[*prometheus.Desc]*uint64{descKeys: s.Keys, descLogical: s.Logical, descPhysical: &s.Physical, descEstimated: &estimated} {
		if value != nil {
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(*value))
		}
	}
}

func (m *Metrics) recent() *Size {
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.at) > maxAge {
		m.size, m.at = m.Measure(), time.Now()
	}
	return m.size
}
