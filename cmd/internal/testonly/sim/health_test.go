package sim

import (
	"flag"
	"slices"
	"testing"
	"time"
)

var compared = flag.Int("sim.compared", 6, "seeds of each scenario with which TestPoliciesDoNoHarm compares")

// TestPoliciesDoNoHarm plays the same schedules with and without standings, early cuts and balancing, and compares for
// how long the regions were unserved. The runs diverge, so only a clear difference counts.
func TestPoliciesDoNoHarm(t *testing.T) {
	skipIfShort(t)
	// A fault costs each region an election or none, depending on where its leader happens to be.
	const meanMargin, worstMargin = electionTimeout, electionMax + resumeMax
	// One scenario is too long, and the other's schedule depends on the placement.
	for _, name := range slices.DeleteFunc(slices.Clone(healthAims), func(name string) bool { return name == "healthrest" || name == "healthstop" }) {
		var sum [2]time.Duration
		var worst time.Duration
		var worstSeed uint64
		for i := range uint64(*compared) {
			var unserved [2]time.Duration
			for j, off := range []bool{false, true} {
				cfg := Config{Seed: *firstOne + i, Steps: *steps, Aim: name, Mutant: *mutantFlag, NoPolicies: off}
				res := run(t, cfg)
				if res.Err != nil {
					t.Errorf("%s, seed %d: %v\nreplay: %s", name, cfg.Seed, res.Err, replayCommand(cfg))
				}
				unserved[j] = time.Duration(res.Stats.UnservedTicks) * raftTick / healthRegions
				sum[j] += unserved[j]
			}
			if harm := unserved[0] - unserved[1]; harm > worst {
				worst, worstSeed = harm, *firstOne+i
			}
		}
		with, without := sum[0]/time.Duration(*compared), sum[1]/time.Duration(*compared)
		t.Logf("%-15s a region is unserved for %v with the policies and %v without; they add at most %v, with seed %d",
			name, with.Round(time.Millisecond), without.Round(time.Millisecond), worst, worstSeed)
		if with > without+without/4+meanMargin {
			t.Errorf("%s: the policies raise the mean from %v to %v", name, without, with)
		}
		if worst > 2*without+worstMargin {
			t.Errorf("%s: with seed %d, the policies add %v", name, worstSeed, worst)
		}
	}
}
