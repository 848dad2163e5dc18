package sim

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"braid/internal/testonly/mutant"
)

// mutantSeedsFile has the seed that last caught each mutant. An outdated one only costs time.
const mutantSeedsFile = "testdata/mutant-seeds.json"

// TestMutants drops one rule at a time and wants each loss noticed, by a symptom of that rule.
func TestMutants(t *testing.T) {
	mutant.Require(t)
	stored := readMutantSeeds(t)
	current := map[string]uint64{}
	outdated := 0
	for _, m := range Mutants {
		first := max(stored[m.Name], 1)
		current[m.Name] = first
		if *mutantFlag != "" && *mutantFlag != m.Name {
			continue
		}
		seed, caught := catchMutant(t, m, first)
		if !caught {
			t.Errorf("%s: %d schedules of aim %q did not notice that rule %s is gone", m.Name, *hunt, m.Aim, m.Rule)
		} else if seed != first {
			current[m.Name] = seed
			outdated++
		}
	}
	if *storeSeeds {
		writeMutantSeeds(t, current)
	}
	t.Logf("%d of %d mutants missed their stored seed", outdated, len(Mutants))
}

// catchMutant tries the seed first, and then searches.
func catchMutant(t *testing.T, m Mutant, first uint64) (seed uint64, caught bool) {
	began := time.Now()
	order := []uint64{first}
	for i := range uint64(*hunt) {
		if seed := *firstOne + i; seed != first {
			order = append(order, seed)
		}
	}
	for _, seed := range order {
		res := run(t, Config{Seed: seed, Steps: *steps, Mutant: m.Name, Aim: m.Aim})
		if res.Err == nil {
			continue
		}
		text := res.Err.Error()
		if slices.ContainsFunc(m.Symptoms, func(s string) bool { return strings.Contains(text, s) }) {
			t.Logf("%-16s %-4s seed %d, %v: %.400s", m.Name, m.Rule, seed, time.Since(began).Round(time.Millisecond), text)
			return seed, true
		}
		t.Logf("%-16s %-4s seed %d, not a symptom: %.300s", m.Name, m.Rule, seed, text)
	}
	return 0, false
}

func readMutantSeeds(t *testing.T) (seeds map[string]uint64) {
	data, err := os.ReadFile(mutantSeedsFile)
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(data, &seeds); err != nil {
		t.Fatalf("%s: %v", mutantSeedsFile, err)
	}
	return seeds
}

func writeMutantSeeds(t *testing.T, seeds map[string]uint64) {
	data, err := json.MarshalIndent(seeds, "", "\t")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(mutantSeedsFile, append(data, '\n'), 0o644); err != nil {
		t.Fatal(err)
	}
}
