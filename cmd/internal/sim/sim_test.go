package sim

import (
	"flag"
	"fmt"
	"maps"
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
)

// TestMain collects less often: the heap is small, and nearly all of it is garbage. The goroutines of a run take turns,
// which is cheapest on one processor.
func TestMain(m *testing.M) {
	flag.Parse()
	if err := checkFlags(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	if *each > 0 {
		*seeds = *each * max(len(aimSets[*aimFlag]), 1)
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

func replayCommand(cfg Config) string {
	return fmt.Sprintf("cmd/dist/go test ./cmd/internal/sim -v -run TestSeeds -sim.seeds=1 -sim.seed=%d -sim.steps=%d -sim.aim=%q -sim.mutant=%q -sim.trace", cfg.Seed, cfg.Steps, cfg.Aim, cfg.Mutant)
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
		cfg := Config{Seed: *firstOne + uint64(i), Steps: *steps, Aim: *aimFlag, Mutant: *mutant}
		if names := aimSets[*aimFlag]; names != nil {
			cfg.Aim = names[cfg.Seed%uint64(len(names))]
		}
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
			if *mutant == "" && !*keepGoing {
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
	for i, aim := range []string{"partition", "snapreads", "txns", "leases", "resize", "movesnap", "onemembers", "scheduler", "overloadthree", "directmerge", "bulk", "unknown", "overloadrate"} {
		checkReplay(t, Config{Seed: uint64(i + 1), Steps: 3000, Aim: aim})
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

// likelySeeds are tried first, for mutants that seed 1 does not catch. An outdated one only costs time.
var likelySeeds = map[string]uint64{
	"nosenderaddress": 86, "ignoreconfigs": 30, "earlyloss": 34, "noepochcheck": 43, "freezeendswithterm": 23, "noregionwindow": 21, "leasetokens": 19,
	"keepsattempts": 17, "silentloss": 16, "frozenleaseterm": 15, "leaseanygrant": 15, "onenoquorum": 15,
	"ignoretombstones": 12, "leasenoconfirm": 11, "norecoverydelay": 10, "leasenoextend": 9, "dropunknown": 8,
	"forward": 8, "leasenodoubt": 8, "neverdrop": 8, "nocopycheck": 8, "recoveranyitem": 8, "roskip": 8, "destroyunlisted": 7,
	"leasenograce": 7, "readatregion": 7, "leaseanyterm": 27, "nosweep": 6, "snapfloorlate": 6, "promoteearly": 5,
	"renameanylock": 5, "evalearly": 4, "sealuncommitted": 4, "snapnoprep": 4, "splitempty": 4, "splitleases": 7,
	"fatefromlog": 3, "leasenoreread": 3, "noescalation": 3, "noquorum": 3, "sharedfsync": 3, "sweepfromstart": 3,
	"commitfromitem": 2, "confirmanyterm": 2, "decfirst": 2, "earlyread": 2, "fencekeepslocks": 2, "ignorepins": 2,
	"inspectunflushed": 2, "leaseattachfirst": 2, "leasenoprobes": 2, "leaseonespan": 2, "leaseregisterheld": 2,
	"lockanyage": 2, "moveunflushed": 2, "nodiscardclaim": 2, "nopacing": 12, "norangelock": 2, "noreplace": 2,
	"nouninit": 2, "removeearly": 2, "removefirst": 2, "reseed": 2, "splitduringchange": 2, "splitgivesup": 2,
	"splitlocks": 2, "unownedhistory": 2,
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
