package main

import (
	"runtime"
	"testing"

	"braid/cmd/internal/bench/compare"
)

// The counts are found by the names of the nodes' metrics, which only real nodes can confirm.
func TestScaleCountsWorkOfRealNodes(t *testing.T) {
	t.Parallel()
	if testing.Short() || runtime.GOOS != "linux" {
		t.Skip("runs a cluster, and reads /proc")
	}
	var r compare.ScaleReport
	benchJSON(t, &r, "scale", "--nodes=3", "--systems=multi", "--loads=idle,put", "--regions=4", "--clients=30", "--keys=1000",
		"--settle=0", "--scheduler-timeout=0", "--duration=1s", "--no-cpu-quota", "--dir="+t.TempDir(), "-q")
	c := r.Clusters[0]
	if c.Get != nil || c.Layout.Regions < 4 || c.Layout.PeersPerNode != 2 {
		t.Errorf("gets are %+v, and the layout is %+v", c.Get, c.Layout)
	}
	for _, name := range []string{"peer_messages", "frame_messages", "call_messages", "raft_entries", "wal_syncs"} {
		if c.Put.CountsPerRequest[name] <= 0 {
			t.Errorf("no %s per put in %v", name, c.Put.CountsPerRequest)
		}
	}
	if _, ok := c.Idle.PerSecond["peer_connections_opened"]; !ok || c.Idle.PerSecond["peer_messages"] <= 0 {
		t.Errorf("idle counts: %v", c.Idle.PerSecond)
	}
}

func TestScaleRefusesBadChoices(t *testing.T) {
	for _, flags := range []string{"--loads=pot", "--loads=idle --plot=unused.svg", "--binary=/no/file", "--regions=-1", "--nodes=31"} {
		expectUsageError(t, "bench scale "+flags)
	}
}
