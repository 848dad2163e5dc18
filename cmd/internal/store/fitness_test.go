package store

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"braid/pd/pdpb/statspb"
)

func TestProbationMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		f := newFitness(&Config{Registry: registry})
		// The time left for blocked, restarts and slow, and then the round trip.
		expect := func(want ...float64) {
			t.Helper()
			families, err := registry.Gather()
			var got []float64
			for _, family := range families {
				for _, m := range family.Metric {
					got = append(got, m.Gauge.GetValue())
				}
			}
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("got %v, %v; want %v", got, err, want)
			}
		}
		expect(0, 0, 0, 0)
		f.check.Adopt(&statspb.Unfitness{Cause: statspb.Unfitness_SLOW, SecondsLeft: 60, QuorumSeconds: 0.125}, 0)
		expect(0, 0, 60, 0.125)
		f.check.Adopt(&statspb.Unfitness{Cause: statspb.Unfitness_RESTARTS, SecondsLeft: 120}, 0)
		time.Sleep(time.Minute)
		expect(0, 60, 0, 0)
		time.Sleep(time.Minute)
		expect(0, 0, 0, 0)
	})
}
