package survey

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// Registry is a node's Prometheus registry. It also keeps the collectors of some series apart, so that a report can
// read those without a scrape, which reads files and visits every replica.
type Registry struct {
	// All is what /metrics shows. A collector that is registered directly with it is not reported.
	All *prometheus.Registry

	series   []string
	reported *prometheus.Registry

	mu      sync.Mutex
	running *gathering // nil unless one is running
}

// gathering is one run of the reported collectors. Its results are valid once done is closed.
type gathering struct {
	began    time.Time
	done     chan struct{}
	families []*dto.MetricFamily
	err      error
}

var _ prometheus.Registerer = (*Registry)(nil)

// NewRegistry returns an empty registry that reports the given series, written as on /metrics.
func NewRegistry(series []string) *Registry {
	return &Registry{All: prometheus.NewRegistry(), series: series, reported: prometheus.NewRegistry()}
}

// Register implements prometheus.Registerer.
func (r *Registry) Register(c prometheus.Collector) error {
	if err := r.All.Register(c); err != nil {
		return err
	}
	if !r.hasReportedSeries(c) {
		return nil
	}
	return r.reported.Register(c)
}

// MustRegister implements prometheus.Registerer.
func (r *Registry) MustRegister(collectors ...prometheus.Collector) {
	for _, c := range collectors {
		if err := r.Register(c); err != nil {
			panic(err)
		}
	}
}

// Unregister implements prometheus.Registerer.
func (r *Registry) Unregister(c prometheus.Collector) bool {
	r.reported.Unregister(c)
	return r.All.Unregister(c)
}

func (r *Registry) hasReportedSeries(c prometheus.Collector) (found bool) {
	descs := make(chan *prometheus.Desc)
	go func() {
		defer close(descs)
		c.Describe(descs)
	}()
	for desc := range descs {
		text := desc.String() // a Desc has no accessor for its name
		for _, series := range r.series {
			metric, _, _ := strings.Cut(series, "{")
			found = found || strings.HasPrefix(text, fmt.Sprintf("Desc{fqName: %q", metric))
		}
	}
	return found
}

// values returns the reported series that exist. It may return some of them together with an error. Concurrent calls
// share a gathering, so a collector that hangs delays them by patience, and later calls fail at once until it returns.
func (r *Registry) values(patience time.Duration) (map[string]float64, error) {
	current := r.read()
	select {
	case <-current.done:
		return r.selectValues(current.families), current.err
	case <-time.After(patience - time.Since(current.began)):
		return nil, fmt.Errorf("no result within %v", patience)
	}
}

// read returns the running gathering, or starts one.
func (r *Registry) read() *gathering {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.running != nil {
		return r.running
	}
	current := &gathering{began: time.Now(), done: make(chan struct{})}
	r.running = current
	go func() {
		defer close(current.done)
		current.families, current.err = r.reported.Gather()
		r.mu.Lock()
		defer r.mu.Unlock()
		r.running = nil
	}()
	return current
}

func (r *Registry) selectValues(families []*dto.MetricFamily) map[string]float64 {
	values := map[string]float64{}
	for _, family := range families {
		for _, m := range family.Metric {
			switch name := seriesName(family.GetName(), m.Label); {
			case !slices.Contains(r.series, name):
			case m.Gauge != nil:
				values[name] = m.Gauge.GetValue()
			case m.Counter != nil:
				values[name] = m.Counter.GetValue()
			}
		}
	}
	return values
}

func seriesName(metric string, labels []*dto.LabelPair) string {
	if len(labels) == 0 {
		return metric
	}
	var pairs []string
	for _, l := range labels {
		pairs = append(pairs, fmt.Sprintf("%s=%q", l.GetName(), l.GetValue()))
	}
	return metric + "{" + strings.Join(pairs, ",") + "}"
}
