package main

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestShortMatrix checks that both systems make progress during a fault. It does not use the verdicts,
// which compare times and so depend on the machine.
func TestShortMatrix(t *testing.T) {
	// A pause this long means that an operation was not served until the fault ended.
	const stalled = faultDuration - 2*resolution
	checks := map[string]struct {
		want string
		ok   func(*result) bool
	}{
		"held/together": {"no election", func(r *result) bool { return r.Elections == 0 }},
		"cut-followers/apart": {"every operation served through every node during the fault",
			func(r *result) bool { return r.Clients.Pause < stalled }},
		"paused-leader/together": {"an election, and a stall of the paused node only",
			func(r *result) bool { return r.Elections > 0 && r.Target.Pause >= stalled && r.Clients.Pause < stalled }},
		"restart-behind/together": {"every operation served while the second node is down",
			func(r *result) bool { return r.Clients.Pause < secondDownFor }},
	}
	cells := selectCells(regexp.MustCompile("^(" + strings.Join(slices.Collect(maps.Keys(checks)), "|") + ")$"))
	if len(cells) != len(checks) {
		t.Fatalf("%d cells for %d checks", len(cells), len(checks))
	}
	if err := checkMachine(cells); err != nil {
		t.Skip(err)
	}
	systems, err := findSystems("both")
	if err != nil {
		t.Fatal(err)
	}
	m := &matrix{cells: cells, systems: systems, nodes: 2 * nodesMax, dir: t.TempDir(), progress: func(o outcome, _ []outcome) error {
		t.Log(o)
		return nil
	}}
	outcomes, err := m.run(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range outcomes {
		for name, r := range map[string]*result{"braid": o.Braid, "etcd": o.Etcd} {
			if r.Error != "" {
				t.Errorf("%s, %s: %s", o.Cell, name, r.Error)
			} else if check := checks[o.Cell]; r.Clients.Requests == 0 || !check.ok(r) {
				t.Errorf("%s, %s: want %s, got %+v", o.Cell, name, check.want, *r)
			}
		}
	}
}
