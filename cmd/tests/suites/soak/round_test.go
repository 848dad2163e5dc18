package main

import (
	"path/filepath"
	"strings"
	"testing"

	"braid/cmd/tests/fault"
	"braid/cmd/tests/history"
	tc "braid/cmd/tests/testcluster"
)

func braidRound(t *testing.T, seed uint64) options {
	return options{binary: tc.Braid(t), dir: t.TempDir(), patience: roundPatience, seed: seed, anySpeed: true}
}

func etcdRound(t *testing.T, seed uint64) options {
	if testing.Short() {
		t.Skip("tests the harness against etcd")
	}
	return options{binary: tc.Etcd(t), dir: t.TempDir(), patience: roundPatience, seed: seed, etcd: true}
}

// TestBraid is the short form of -rounds.
func TestBraid(t *testing.T) {
	for seed, kind := range []fault.Kind{fault.StopOracle, fault.KillAll} {
		o := braidRound(t, uint64(seed))
		o.getBursts = kind == fault.StopOracle
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			tc.Value(runRound(t.Context(), o, kind))(t)
		})
	}
}

func TestEtcdRound(t *testing.T) {
	for _, kind := range []fault.Kind{fault.KillLeader, fault.Transfers} {
		tc.Value(runRound(t.Context(), etcdRound(t, 1), kind))(t)
	}
}

// Stale reads, and a retry that may repeat a write, must fail a real round and its saved history.
func TestPlantedInClients(t *testing.T) {
	for plant, kind := range map[history.Plant]fault.Kind{history.PlantStale: fault.KillLeader, history.PlantRetry: fault.StopLeader} {
		t.Run(string(plant), func(t *testing.T) {
			for seed := range uint64(4) {
				o := etcdRound(t, seed)
				o.plant = plant
				checked, err := runRound(t.Context(), o, kind)
				if checked.violations == 0 {
					tc.Must(t, err)
					continue
				}
				if err == nil {
					t.Error("a round with violations passed")
				}
				if err := checkSaved(filepath.Join(o.dir, "history.jsonl")); err == nil || !strings.Contains(err.Error(), "violations in") {
					t.Errorf("the check of the saved history gave %v", err)
				}
				return
			}
			t.Error("no round found it")
		})
	}
}
