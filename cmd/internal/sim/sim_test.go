package sim

import (
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"
)

var (
	seeds     = flag.Int("sim.seeds", len(aimNames), "how many seeds TestSeeds runs")
	firstOne  = flag.Uint64("sim.seed", 1, "the first seed; with -sim.seeds=1 the one to replay")
	steps     = flag.Int("sim.steps", 3000, "steps of a run, before healing")
	aimFlag   = flag.String("sim.aim", "all", "the aim of the schedules: all, membership, merges, large, direct, early-cuts, recovery, overloads, or one of the names in aims; empty is the plain one")
	mutant    = flag.String("sim.mutant", "", "drop this rule")
	trace     = flag.Bool("sim.trace", false, "print every step of the run")
	keepGoing = flag.Bool("sim.keepgoing", false, "do not stop at the first seed that fails")
	hunt      = flag.Int("sim.hunt", 200, "how many seeds TestMutants may use for each mutant")
)

// TestMain collects less often: the heap is small, and nearly all of it is garbage.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	m.Run()
}

// run is Run with raft's election jitter taken from the seed too.
func run(t *testing.T, cfg Config) (res Result) {
	cryptotest.SetGlobalRandom(t, cfg.Seed)
	if *trace {
		cfg.Trace = os.Stdout
	}
	synctest.Test(t, func(*testing.T) { res = Run(cfg) })
	return res
}

func replayCommand(cfg Config) string {
	return fmt.Sprintf("go test ./cmd/internal/sim -run TestSeeds -sim.seeds=1 -sim.seed=%d -sim.steps=%d -sim.aim=%q -sim.mutant=%q -sim.trace", cfg.Seed, cfg.Steps, cfg.Aim, cfg.Mutant)
}

func TestSeeds(t *testing.T) {
	var total Stats
	began := time.Now()
	for i := range *seeds {
		cfg := Config{Seed: *firstOne + uint64(i), Steps: *steps, Aim: *aimFlag, Mutant: *mutant}
		if names := map[string][]string{"all": aimNames, "membership": memberAims, "merges": mergeAims, "large": bulkAims, "direct": directAims, "early-cuts": earlyAims, "recovery": recoveryAims, "overloads": overloadAims}[*aimFlag]; names != nil {
			cfg.Aim = names[int(cfg.Seed)%len(names)]
		}
		res := run(t, cfg)
		total.Add(res.Stats)
		if res.Err != nil {
			t.Errorf("seed %d: %v\nreplay: %s\n%v", cfg.Seed, res.Err, replayCommand(cfg), res.Stats)
			if *mutant == "" && !*keepGoing {
				return
			}
		}
		if n := i + 1; n%250 == 0 && n < *seeds {
			t.Logf("%d seeds, the last is %d, %v", n, cfg.Seed, time.Since(began).Round(time.Second))
		}
	}
	t.Logf("%d seeds from %d in %v\n%v", *seeds, *firstOne, time.Since(began).Round(time.Millisecond), total)
}

// TestReplay shows that a seed repeats exactly.
func TestReplay(t *testing.T) {
	for i, aim := range []string{"partition", "snapreads", "txns", "leases", "resize", "movesnap", "onemembers", "scheduler", "overloadthree"} {
		seed := uint64(i + 1)
		cfg := Config{Seed: seed, Steps: 3000, Aim: aim}
		a := run(t, cfg)
		b := run(t, cfg)
		if a.Hash != b.Hash || a.Stats != b.Stats {
			t.Errorf("seed %d: two runs differ: %x %v, %x %v", seed, a.Hash, a.Stats, b.Hash, b.Stats)
		}
	}
}

// likelySeeds are tried first, for mutants that few seeds catch. An outdated one only costs time.
var likelySeeds = map[string]uint64{
	"earlyloss": 119, "nosenderaddress": 54, "noregionwindow": 40, "norecoverydelay": 55, "historynorecheck": 41,
	"leaseanygrant": 20, "noepochcheck": 29, "nopacing": 2, "silentloss": 16, "recentstays": 15, "nosweep": 12,
}

// TestMutants drops one rule at a time and wants each loss noticed, by a symptom of that rule.
func TestMutants(t *testing.T) {
	for _, m := range Mutants {
		if *mutant != "" && *mutant != m.Name {
			continue
		}
		began, caught := time.Now(), false
		var order []uint64
		if seed, ok := likelySeeds[m.Name]; ok {
			order = append(order, seed)
		}
		for i := range *hunt {
			order = append(order, *firstOne+uint64(i))
		}
		for _, seed := range order {
			cfg := Config{Seed: seed, Steps: *steps, Mutant: m.Name, Aim: m.Aim}
			res := run(t, cfg)
			if res.Err == nil {
				continue
			}
			text := res.Err.Error()
			if caught = slices.ContainsFunc(m.Symptoms, func(s string) bool { return strings.Contains(text, s) }); caught {
				t.Logf("%-16s %-4s seed %d, %v: %.400s", m.Name, m.Rule, seed, time.Since(began).Round(time.Millisecond), text)
				break
			}
			t.Logf("%-16s %-4s seed %d, not a symptom: %.300s", m.Name, m.Rule, seed, text)
		}
		if !caught {
			t.Errorf("%s: %d schedules of aim %q did not notice that rule %s is gone (%v)", m.Name, *hunt, m.Aim, m.Rule, time.Since(began).Round(time.Millisecond))
		}
	}
}
