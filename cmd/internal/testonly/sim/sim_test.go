package sim

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"braid/internal/scratch"
)

// freshSeedMax is so large that two ranges of seeds practically never overlap.
const freshSeedMax = 1_000_000_000_000

// TestMain collects less often: the heap is small, and nearly all of it is garbage. The goroutines of a run take turns,
// which is cheapest on one processor.
func TestMain(m *testing.M) {
	scratch.OverwriteOnPut()
	flag.Parse()
	if err := checkFlags(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	if *each > 0 {
		*seeds = *each * max(len(aimSets[*aimFlag]), 1)
	}
	if *fresh {
		*firstOne = rand.Uint64N(freshSeedMax)
		fmt.Printf("the first seed is %d\n", *firstOne)
	}
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(1600)
	debug.SetMemoryLimit(768 << 20)
	m.Run()
}

// run is Run with raft's election jitter taken from the seed too.
func run(t *testing.T, cfg Config) (res Result) {
	cryptotest.SetGlobalRandom(t, cfg.Seed)
	if *trace && cfg.Trace == nil {
		cfg.Trace = os.Stdout
	}
	synctest.Test(t, func(*testing.T) { res = Run(cfg) })
	return res
}

func skipIfShort(t *testing.T) {
	if testing.Short() {
		t.Skip("tests the simulator rather than the product")
	}
}

func replayCommand(cfg Config) string {
	faults := "mild"
	if cfg.Harsh {
		faults = "harsh"
	}
	command := "test"
	if cfg.Mutant != "" {
		command = "run ./cmd/internal/testonly/mutants"
	}
	return fmt.Sprintf("cmd/dist/go %s ./cmd/internal/testonly/sim -v -run TestSeeds -sim.seeds=1 -sim.seed=%d -sim.steps=%d -sim.aim=%q -sim.faults=%s -sim.mutant=%q -sim.nopolicies=%v -sim.trace",
		command, cfg.Seed, cfg.Steps, cfg.Aim, faults, cfg.Mutant, cfg.NoPolicies)
}

// seedConfig returns the run that the flags give a seed.
func seedConfig(seed uint64) Config {
	names := aimSets[*aimFlag]
	if names == nil {
		names = []string{*aimFlag}
	}
	round, place := seed/uint64(len(names)), seed%uint64(len(names))
	harsh := *faults == "harsh" || *faults == "mixed" && (round+place)%2 == 1
	return Config{Seed: seed, Steps: *steps, Aim: names[place], Harsh: harsh, Mutant: *mutantFlag, NoPolicies: *noPolicies}
}

func cpuTime(t *testing.T) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func TestSeeds(t *testing.T) {
	var total Stats
	cpu, runs := map[string]time.Duration{}, map[string]time.Duration{}
	began := time.Now()
	for i := range *seeds {
		cfg := seedConfig(*firstOne + uint64(i))
		if *twice {
			checkReplay(t, cfg)
		}
		before := cpuTime(t)
		res := run(t, cfg)
		cpu[cfg.Aim] += cpuTime(t) - before
		runs[cfg.Aim]++
		total.Add(res.Stats)
		if res.Err != nil {
			t.Errorf("seed %d: %v\nreplay: %s\n%v", cfg.Seed, res.Err, replayCommand(cfg), res.Stats)
			if *mutantFlag == "" && !*keepGoing {
				return
			}
		}
		if n := i + 1; n%250 == 0 && n < *seeds {
			t.Logf("%d seeds, the last is %d, %v", n, cfg.Seed, time.Since(began).Round(time.Second))
		}
	}
	t.Logf("%d seeds from %d in %v\n%v", *seeds, *firstOne, time.Since(began).Round(time.Millisecond), total)
	var costs []string
	for _, aim := range slices.Sorted(maps.Keys(cpu)) {
		costs = append(costs, fmt.Sprintf("%q %.2f", aim, (cpu[aim]/runs[aim]).Seconds()))
	}
	t.Logf("CPU seconds per seed: %s", strings.Join(costs, ", "))
}

// TestReplay shows that a seed repeats exactly, however the routers' goroutines are scheduled.
func TestReplay(t *testing.T) {
	skipIfShort(t)
	for i, aim := range []string{"partition", "snapreads", "txns", "leases", "resize", "movesnap", "onemembers", "scheduler", "overloadthree", "directmerge", "bulk", "unknown", "overloadrate", "healthfaults", "gets", "getsmerge"} {
		checkReplay(t, Config{Seed: uint64(i + 1), Steps: 3000, Aim: aim, Harsh: i%2 == 1})
	}
}

func checkReplay(t *testing.T, cfg Config) {
	defer runtime.GOMAXPROCS(1)
	var traces [2][]string
	var stats [2]Stats
	for i, procs := range []int{1, 4} {
		runtime.GOMAXPROCS(procs)
		var out strings.Builder
		cfg.Trace = &out
		stats[i] = run(t, cfg).Stats
		traces[i] = strings.Split(out.String(), "\n")
	}
	for i := range min(len(traces[0]), len(traces[1])) {
		if a, b := traces[0][i], traces[1][i]; a != b {
			t.Errorf("%s, seed %d: line %d of two runs differs:\n%s\n%s", cfg.Aim, cfg.Seed, i+1, a, b)
			return
		}
	}
	if stats[0] != stats[1] {
		t.Errorf("%s, seed %d: two runs differ:\n%v\n%v", cfg.Aim, cfg.Seed, stats[0], stats[1])
	}
	if stats[0].Routed == 0 {
		t.Errorf("%s, seed %d: no request was routed", cfg.Aim, cfg.Seed)
	}
}

// TestEarlyCutsAreDropped keeps the scenarios that are meant to drop early cuts at that: real clusters seldom do.
func TestEarlyCutsAreDropped(t *testing.T) {
	for _, name := range earlyAims {
		if aims[name].lateEarly == 0 {
			continue
		}
		const want, seedsMax = 10, 4
		var total Stats
		for seed := uint64(1); seed <= seedsMax && total.EarlyDropped < want; seed++ {
			res := run(t, Config{Seed: seed, Steps: 3000, Aim: name})
			if total.Add(res.Stats); res.Err != nil {
				t.Errorf("%s, seed %d: %v", name, seed, res.Err)
			}
		}
		if total.EarlyDropped < want || 10*total.EarlyDropped < total.EarlyKept {
			t.Errorf("%s dropped %d early cuts and kept %d", name, total.EarlyDropped, total.EarlyKept)
		}
	}
}
