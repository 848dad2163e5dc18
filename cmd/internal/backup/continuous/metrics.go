package continuous

import (
	"errors"
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"braid/cmd/internal/backup/repository"
)

type metrics struct {
	failures *prometheus.CounterVec
	loss     prometheus.Gauge
	spool    prometheus.GaugeFunc
}

func newMetrics(s updateSpool) *metrics {
	m := &metrics{
		failures: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "braid_backup_failures_total",
			Help: "Failures that the backup retries, by operation: source, store or full."}, []string{"operation"}),
		loss: prometheus.NewGauge(prometheus.GaugeOpts{Name: "braid_backup_last_loss_timestamp_seconds",
			Help: "When the backup last recorded a hole or found a damaged object; 0 if it has not since its start."}),
		spool: prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "braid_backup_spool_bytes",
			Help: "Changes that wait to be stored, after compression."}, func() float64 { return float64(s.Bytes()) }),
	}
	m.failures.WithLabelValues("full")
	return m
}

// register also adds the gauges, which describe only what is committed.
func (m *metrics) register(r prometheus.Registerer, catalog func() *repository.Catalog) (err error) {
	gauge := func(name, help string, without float64, value func(*repository.Log) float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			logs := catalog().Restorable()
			if len(logs) == 0 {
				return without
			}
			return value(&logs[len(logs)-1])
		})
	}
	// After a step of the clock, a time in the future is no proof of a recent backup.
	age := func(t time.Time) float64 { return time.Since(t).Abs().Seconds() }
	for _, c := range []prometheus.Collector{m.failures, m.loss, m.spool,
		gauge("braid_backup_age_seconds", "Time since the source last had nothing newer than can be restored; +Inf without a full backup.",
			math.Inf(1), func(l *repository.Log) float64 { return age(l.Tip.Current) }),
		gauge("braid_backup_full_age_seconds", "Time since the newest full backup was completed; +Inf without one.",
			math.Inf(1), func(l *repository.Log) float64 { return age(l.Fulls[len(l.Fulls)-1].Time) }),
		gauge("braid_backup_revision", "Newest revision that can be restored; 0 without a full backup.",
			0, func(l *repository.Log) float64 { return float64(l.Tip.Cursor.Revision) }),
	} {
		err = errors.Join(err, r.Register(c))
	}
	return err
}
