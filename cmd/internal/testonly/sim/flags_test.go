package sim

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

var (
	seeds      = flag.Int("sim.seeds", len(aimNames), "how many seeds TestSeeds runs")
	each       = flag.Int("sim.each", 0, "seeds of each scenario that -sim.aim selects, in place of -sim.seeds")
	firstOne   = flag.Uint64("sim.seed", 1, "the first seed; with -sim.seeds=1 the one to replay")
	fresh      = flag.Bool("sim.fresh", false, "draw the first seed at random and print it, in place of -sim.seed")
	steps      = flag.Int("sim.steps", 3000, "steps of a run, before healing")
	aimFlag    = flag.String("sim.aim", "all", "the aim of the schedules: all, membership, merges, large, direct, early-cuts, recovery, overloads, health, shared-reads, or one of the names in aims; empty is the plain one")
	faults     = flag.String("sim.faults", "mixed", "mild, harsh, or mixed, in which the seeds of each scenario alternate")
	mutantFlag = flag.String("sim.mutant", "", "drop this rule")
	trace      = flag.Bool("sim.trace", false, "print every step of the run")
	twice      = flag.Bool("sim.replay", false, "also check that each seed of TestSeeds repeats exactly")
	keepGoing  = flag.Bool("sim.keepgoing", false, "do not stop at the first seed that fails")
	hunt       = flag.Int("sim.hunt", 200, "how many seeds TestMutants may use for each mutant")

	noPolicies = flag.Bool("sim.nopolicies", false, "run the health scenarios without standings, early cuts and the scheduler")
	storeSeeds = flag.Bool("sim.storeseeds", false, "store the seeds with which TestMutants catches the mutants")
)

// aimSets are the values of -sim.aim whose scenarios share the seeds.
var aimSets = map[string][]string{
	"all": aimNames, "membership": memberAims, "merges": mergeAims, "large": bulkAims, "direct": directAims,
	"early-cuts": earlyAims, "recovery": recoveryAims, "overloads": overloadAims, "health": healthAims, "shared-reads": getAims,
}

// checkFlags refuses the values with which a test would pass without running anything.
func checkFlags() error {
	if min(*seeds, *steps, *hunt, *compared) < 1 {
		return errors.New("-sim.seeds, -sim.steps, -sim.hunt and -sim.compared must be positive")
	}
	if *each < 0 {
		return errors.New("-sim.each must not be negative")
	}
	if _, ok := aims[*aimFlag]; !ok && aimSets[*aimFlag] == nil {
		return fmt.Errorf("unknown -sim.aim %q\nsets: %q\nscenarios: %q", *aimFlag, slices.Sorted(maps.Keys(aimSets)), slices.Sorted(maps.Keys(aims)))
	}
	if !slices.Contains([]string{"mild", "harsh", "mixed"}, *faults) {
		return fmt.Errorf("unknown -sim.faults %q; use mild, harsh or mixed", *faults)
	}
	if _, ok := mutantByName(*mutantFlag); !ok {
		var names []string
		for _, m := range Mutants {
			names = append(names, m.Name)
		}
		return fmt.Errorf("unknown -sim.mutant %q\nmutants: %q", *mutantFlag, slices.Sorted(slices.Values(names)))
	}
	return nil
}

func TestBadFlagsAreRefused(t *testing.T) {
	for name, bad := range map[string]string{"sim.seeds": "0", "sim.each": "-1", "sim.steps": "-5", "sim.hunt": "0", "sim.aim": "typo", "sim.faults": "typo", "sim.mutant": "typo"} {
		value := flag.Lookup(name).Value
		before := value.String()
		if err := value.Set(bad); err != nil {
			t.Fatal(err)
		}
		if err := checkFlags(); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("-%s=%s: %v", name, bad, err)
		}
		if err := value.Set(before); err != nil {
			t.Fatal(err)
		}
	}
}
