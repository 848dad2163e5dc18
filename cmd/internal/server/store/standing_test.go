package store

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"braid/raftstore/standing"
	"braid/raftstore/transport"
)

func TestStandingMetrics(t *testing.T) {
	network, err := transport.New(transport.Config{Self: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer network.Close()
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		crashed := standing.History{Crashes: 3, LastCrash: time.Now().Unix()}
		s := newStanding(&Config{Registry: registry, Network: network, Rest: 10 * time.Minute, LastChoice: true, History: crashed, Tuning: Tuning{CPUUsed: cpuUsed}})
		// Whether it is declared or has a long timeout; an undone transfer; the time left for blocked, restarts and slow;
		// and the round trip.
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
		expect(0, 0, 0, 0, 120, 0, 0)
		s.noteUndone()
		time.Sleep(time.Minute)
		expect(0, 0, 1, 0, 60, 0, 0)
		time.Sleep(time.Minute)
		expect(1, 0, 1, 0, 0, 0, 0)
		time.Sleep(undoneFor)
		expect(1, 0, 0, 0, 0, 0, 0)
	})
}
