package survey

import (
	"maps"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

func gaugeFunc(name string, value func() float64) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name}, value)
}

func TestRegistryReportsOnlyDeclaredSeries(t *testing.T) {
	r := NewRegistry([]string{"idle", "missing", "times", `writes_total{kind="put",prefix="all"}`})
	writes := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "writes_total"}, []string{"prefix", "kind"})
	writes.WithLabelValues("all", "put").Add(3)
	writes.WithLabelValues("/secret/", "put").Inc()
	var otherReads atomic.Int64
	r.MustRegister(
		writes,
		gaugeFunc("idle", func() float64 { return 0 }),
		gaugeFunc("idle_too", func() float64 { return float64(otherReads.Add(1)) }),
		prometheus.NewHistogram(prometheus.HistogramOpts{Name: "times"}),
	)

	got, err := r.values(time.Hour)
	if want := map[string]float64{"idle": 0, `writes_total{kind="put",prefix="all"}`: 3}; err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	if otherReads.Load() != 0 {
		t.Error("the report ran a collector that has no declared series")
	}
	if families, err := r.All.Gather(); err != nil || len(families) != 4 {
		t.Errorf("a scrape has %d of 4 metrics: %v", len(families), err)
	}

	r.Unregister(writes)
	if got, err := r.values(time.Hour); err != nil || len(got) != 1 {
		t.Errorf("after Unregister: %v, %v", got, err)
	}
}

func TestRegistryOutlastsAHangingCollector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, release := NewRegistry([]string{"stuck"}), make(chan struct{})
		var reads atomic.Int64
		r.MustRegister(gaugeFunc("stuck", func() float64 {
			reads.Add(1)
			<-release
			return 7
		}))
		began := time.Now()
		for range 3 {
			if got, err := r.values(Observation); err == nil || len(got) > 0 {
				t.Errorf("while the collector hangs: %v, %v", got, err)
			}
		}
		if waited := time.Since(began); waited != Observation || reads.Load() != 1 {
			t.Errorf("three reports waited %v and started %d reads; want %v and 1", waited, reads.Load(), Observation)
		}
		close(release)
		synctest.Wait()
		if got, err := r.values(Observation); err != nil || got["stuck"] != 7 {
			t.Errorf("afterwards: %v, %v", got, err)
		}
	})
}

// The doctor and a status page may ask at the same moment.
func TestConcurrentReportsAreWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRegistry([]string{"busy"})
		r.MustRegister(gaugeFunc("busy", func() float64 {
			time.Sleep(Observation / 2)
			return 7
		}))
		var reports sync.WaitGroup
		for range 3 {
			reports.Go(func() {
				if got, err := r.values(Observation); err != nil || got["busy"] != 7 {
					t.Errorf("got %v, %v", got, err)
				}
			})
		}
		reports.Wait()
	})
}
