package main

import (
	"strings"
	"testing"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/fault"
	"braid/cmd/tests/history"
)

// TestBraid is the short form of the command.
func TestBraid(t *testing.T) {
	bin, err := etcdbin.Braid()
	if err != nil {
		t.Fatal(err)
	}
	for seed, kind := range []fault.Kind{fault.StopOracle, fault.KillAll} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			result, err := RunRound(t.Context(), RoundConfig{Bin: bin, Regions: true, Seed: uint64(seed), Fault: kind, AnySpeed: true, Dir: t.TempDir()})
			if err != nil {
				t.Fatal(err)
			}
			t.Log(result.Line())
			for _, violation := range result.Violations {
				t.Error(violation)
			}
		})
	}
}

// realRound runs a round against etcd.
func realRound(t *testing.T, kind fault.Kind, plant history.Plant, seed uint64) *RoundResult {
	t.Helper()
	if testing.Short() {
		t.Skip("tests the harness against etcd")
	}
	bin, err := etcdbin.Etcd()
	if err != nil {
		t.Fatal(err)
	}
	result, err := RunRound(t.Context(), RoundConfig{Bin: bin, Seed: seed, Fault: kind, Plant: plant, Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Log(result.Line())
	return result
}

func TestEtcdRound(t *testing.T) {
	for _, kind := range []fault.Kind{fault.KillLeader, fault.Transfers} {
		if result := realRound(t, kind, "", 1); len(result.Violations) > 0 {
			t.Errorf("%s: %s", kind, strings.Join(result.Violations, "\n"))
		}
	}
}

// TestPlantedInClients: reads that may be behind, and a retry that may do a write twice, planted in
// real rounds.
func TestPlantedInClients(t *testing.T) {
	for plant, kind := range map[history.Plant]fault.Kind{history.PlantStale: fault.KillLeader, history.PlantRetry: fault.StopLeader} {
		found := false
		for seed := range uint64(4) {
			if result := realRound(t, kind, plant, seed); len(result.Violations) > 0 {
				t.Logf("%s: %.300s", plant, result.Violations[0])
				found = true
				break
			}
		}
		if !found {
			t.Errorf("%s was not found", plant)
		}
	}
}
