package main

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	tc "braid/cmd/tests/testcluster"
)

func plantedMatrix(cells ...string) *matrix {
	m := &matrix{systems: []system{{name: underTest, digest: underTest}, {name: "0.6", digest: "0.6"}}}
	for _, name := range cells {
		m.cells = append(m.cells, cellNamed(name))
	}
	return m
}

func checkPending(t *testing.T, m *matrix, want ...string) {
	t.Helper()
	var got []string
	for _, j := range m.pending() {
		for _, s := range j.systems {
			got = append(got, j.cell.name()+" "+s.name)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("pending are %q, want %q", got, want)
	}
}

func TestLazyMatrixSkipsOnlyControlsThatCannotMatter(t *testing.T) {
	m := plantedMatrix("slow/apart", "slow/together", "held/apart")
	m.lazy = true
	checkPending(t, m, "slow/apart braid", "slow/together braid", "held/apart braid")
	m.record("slow/apart", planted(func(r *result) { r.Clients.Pause = resolution }))
	m.record("slow/together", planted(func(r *result) { r.Clients.Pause = resolution + time.Millisecond }))
	m.record("held/apart", planted(func(r *result) { r.Target.Failed = 1 }))
	checkPending(t, m, "slow/together 0.6", "held/apart 0.6")
	m.record("slow/together", planted(named("0.6")))
	for i, want := range []verdict{verdictFlawless, verdictOK, verdictNone} {
		if o := m.outcomes()[i]; o.Verdict != want {
			t.Errorf("got %s, want %s", o, want)
		}
	}
}

func TestReuse(t *testing.T) {
	cells := []string{"slow/apart", "slow/together", "held/apart", "held/together"}
	earlier := plantedMatrix(cells...)
	for _, name := range cells[:3] {
		earlier.record(name, planted(named(underTest)))
		earlier.record(name, planted(named("0.6")))
	}
	earlier.record("slow/together", planted(named(underTest), func(r *result) { r.LeasesLost = 1 }))
	earlier.record("held/apart", planted(named("0.6"), func(r *result) { r.Error = "n1 exited" }))
	dir := t.TempDir()
	tc.Must(t, saveResults(dir, earlier.outcomes()))
	saved := tc.Value(loadResults(filepath.Join(dir, "results.json")))(t)

	same := plantedMatrix(cells...)
	same.reuse(saved)
	checkPending(t, same, "held/together braid", "held/together 0.6", "held/apart 0.6")
	if i := slices.IndexFunc(same.outcomes(), func(o outcome) bool { return o.Verdict == verdictWorse }); i < 0 {
		t.Error("a cell in which Braid was worse has lost its verdict")
	}

	rebuilt := plantedMatrix(cells[0])
	rebuilt.systems[0].digest = "another build"
	rebuilt.reuse(saved)
	checkPending(t, rebuilt, "slow/apart braid")
}
