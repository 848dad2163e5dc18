package main

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"sigs.k8s.io/yaml"
)

// These paths are relative to the repository's root.
const (
	tableFile = "cmd/tests/tiers.yaml"
	needsFile = "cmd/tests/tiers/needs.sh"
)

// The tiers.
const ci, release, long = "ci", "release", "long"

var tiers = []string{ci, release, long}

// step is an entry of the table, whose header describes the fields.
type step struct {
	Name    string
	Run     string
	Needs   []string
	Limit   duration
	Skips   *regexp.Regexp
	Remarks *regexp.Regexp
	Lane    string
	Alone   bool

	tier string
}

// checksTheSame ignores when and for how long the steps may run.
func (s step) checksTheSame(other step) bool {
	return s.Name == other.Name && s.script() == other.script() && fmt.Sprint(s.Skips) == fmt.Sprint(other.Skips)
}

type duration struct{ time.Duration }

func (d *duration) UnmarshalText(text []byte) (err error) {
	d.Duration, err = time.ParseDuration(string(text))
	return err
}

// stepName keeps a name usable as that of a file and as an argument.
var stepName = regexp.MustCompile(`^[a-z][a-z0-9-]*$`)

// readTier returns the steps of a tier, in their order.
func readTier(path, tier string) ([]step, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	steps, err := parseTier(text, tier)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return steps, nil
}

func parseTier(text []byte, tier string) ([]step, error) {
	var table map[string][]step
	if err := yaml.UnmarshalStrict(text, &table); err != nil {
		return nil, err
	}
	steps := table[tier]
	if len(steps) == 0 {
		return nil, fmt.Errorf("there are no steps for %s", tier)
	}
	seen := map[string]bool{}
	for i, s := range steps {
		if !stepName.MatchString(s.Name) || seen[s.Name] || s.Run == "" || s.Limit.Duration <= 0 {
			return nil, fmt.Errorf("step %q needs a unique name in lower case, a command and a limit", s.Name)
		}
		if s.Alone && s.Lane != "" {
			return nil, fmt.Errorf("step %q runs alone, so it cannot have a lane", s.Name)
		}
		seen[s.Name] = true
		steps[i].tier = tier
	}
	return steps, nil
}

// choose returns the named steps in the table's order, or all steps if there are no names.
func choose(steps []step, wanted []string) ([]step, error) {
	for _, name := range wanted {
		if !slices.ContainsFunc(steps, func(s step) bool { return s.Name == name }) {
			return nil, fmt.Errorf("there is no step %q; flags come first, and the steps are: %s", name, names(steps))
		}
	}
	if len(wanted) == 0 {
		return steps, nil
	}
	return slices.DeleteFunc(slices.Clone(steps), func(s step) bool { return !slices.Contains(wanted, s.Name) }), nil
}

func names(steps []step) string {
	var all []string
	for _, s := range steps {
		all = append(all, s.Name)
	}
	return strings.Join(all, " ")
}

// exitUnmetNeed is the status by which a step says that it could not run, as in Automake.
const exitUnmetNeed = 77

// script returns the step's program for bash. The needs run in the same shell, so they can set variables.
func (s step) script() string {
	lines := []string{"set -euo pipefail", fmt.Sprintf("trap 'exit %d' EXIT", exitUnmetNeed), "source " + needsFile}
	for _, need := range s.Needs {
		lines = append(lines, "need_"+need)
	}
	return strings.Join(append(lines, "trap - EXIT", s.Run), "\n")
}
