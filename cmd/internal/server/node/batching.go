package node

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"braid/pd"
)

// batchDelay registers the metric of one stage's batching delays and returns its observer.
func (m *metrics) batchDelay(stage string) func(time.Duration) {
	h := prometheus.NewHistogram(prometheus.HistogramOpts{
		Name: "braid_batch_delay_seconds", Help: "Time that a batch was held back to collect more requests.",
		ConstLabels: prometheus.Labels{"stage": stage}, Buckets: prometheus.ExponentialBuckets(0.0005, 2, 7),
	})
	m.registry.MustRegister(h)
	return func(d time.Duration) { h.Observe(d.Seconds()) }
}

func (m *metrics) pdPacing() pd.Pacing {
	return pd.Pacing{
		After:    func(d time.Duration, wake func()) { time.AfterFunc(d, wake) },
		CutDelay: m.batchDelay("cut"), ReadDelay: m.batchDelay("read_point"),
	}
}
