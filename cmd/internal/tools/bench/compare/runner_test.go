package compare

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/cluster"
)

// runWithoutNodes runs a plan on clusters that have no processes. The system "missing" fails to start.
func runWithoutNodes[C any](ctx context.Context, t *testing.T, p plan[C]) error {
	launch := func(_ context.Context, c clusterID) (*servers, error) {
		if c.system.Name == "missing" {
			return nil, errors.New("no binary")
		}
		return &servers{clusterID: c, dir: t.TempDir(), state: &cluster.State{}, note: func(string) {}}, nil
	}
	return (&runner[C]{plan: p, driver: &Driver{Bar: bench.NewBar(io.Discard)}, launch: launch}).run(ctx)
}

func runStages(ctx context.Context, t *testing.T, o Options, table *Table, systems []System, stages ...stage) error {
	o.Bar = bench.NewBar(io.Discard)
	r := &groupRun{Options: &o, group: group{stages: stages}, nodes: 1, table: table, replaced: map[string]bool{}}
	return runWithoutNodes(ctx, t, r.plan(systems))
}

func TestRunnerOrdersTheTurns(t *testing.T) {
	for name, tc := range map[string]struct {
		life      lifecycle
		dependent bool
		fail      string
		want      string
	}{
		"together":    {life: together, want: "+a +b xa0 xb0 ya0 yb0 xb1 xa1 yb1 ya1 za0 zb0 zb1 za1"},
		"alone":       {life: alone, want: "+a xa0 ya0 xa1 ya1 za0 za1 +b xb0 yb0 xb1 yb1 zb0 zb1"},
		"fresh":       {life: fresh, want: "+a xa0 ya0 za0 +b xb0 yb0 zb0 +b xb1 yb1 zb1 +a xa1 ya1 za1"},
		"independent": {life: alone, fail: "xa0", want: "+a xa0 !x ya0 xa1 ya1 za0 za1 +b xb0 yb0 xb1 yb1 zb0 zb1"},
		"dependent":   {life: alone, dependent: true, fail: "ya0", want: "+a xa0 ya0 !y +b xb0 yb0 xb1 yb1 zb0 zb1"},
		"unprepared":  {life: together, fail: "+a", want: "+a !x +b xb0 yb0 xb1 yb1 zb0 zb1"},
	} {
		var events []string
		happen := func(event string) error {
			events = append(events, event)
			if event == tc.fail {
				return errors.New("it broke")
			}
			return nil
		}
		named := func(name string) task[string] {
			return task[string]{name: name, measure: func(_ context.Context, system string, round int) error {
				return happen(fmt.Sprintf("%s%s%d", name, system, round))
			}}
		}
		err := runWithoutNodes(t.Context(), t, plan[string]{
			clusters: []clusterID{{System{Name: "a"}, 1}, {System{Name: "b"}, 1}}, life: tc.life, rounds: 2, dependent: tc.dependent,
			phases:  [][]task[string]{{named("x"), named("y")}, {named("z")}},
			prepare: func(_ context.Context, s *servers) (string, error) { return s.system.Name, happen("+" + s.system.Name) },
			failed:  func(_ clusterID, task string, _ error) error { return happen("!" + task) },
		})
		if got := strings.Join(events, " "); got != tc.want || (err != nil) != (tc.fail != "") {
			t.Errorf("%s: %v\ngot  %s\nwant %s", name, err, got, tc.want)
		}
	}
}

func TestStagesThatNeedARestartComeLast(t *testing.T) {
	r := &groupRun{Options: &Options{Rounds: 1}, group: group{stages: suites[Summary].stages()}}
	var late []string
	for _, task := range r.plan(nil).phases[1] {
		late = append(late, task.name)
	}
	if want := []string{"start", "first-gets", "latency", "watch", "first-count", "cloud-puts"}; !slices.Equal(late, want) {
		t.Errorf("got %q, want %q", late, want)
	}
}

func TestOtherSystemsAreMeasuredIfOneCannotStart(t *testing.T) {
	table := &Table{}
	st := stage{name: "gets", measure: func(context.Context, *side) ([]value, error) { return []value{{name: "rate", value: 9}}, nil }}
	err := runStages(t.Context(), t, Options{Rounds: 1}, table, []System{{Name: "missing"}, {Name: Multi}}, st)
	if err == nil || table.rounds(1, "gets", Multi) != 1 || !slices.Equal(table.Failures, []Failure{{1, "gets", "missing: no binary"}}) {
		t.Errorf("%v, %+v", err, table)
	}
}

// A resumed run forgets only the failures of unfinished stages.
func TestFailedStartCountsForAnUnfinishedStage(t *testing.T) {
	table := &Table{}
	table.add(1, "puts", "missing", value{name: "rate", value: 7})
	err := runStages(t.Context(), t, Options{Rounds: 1, Resume: true}, table, []System{{Name: "missing"}}, stage{name: "puts"}, stage{name: "gets"})
	if err == nil || len(table.Failures) != 1 || table.Failures[0].Stage != "gets" {
		t.Errorf("%v, %+v", err, table.Failures)
	}
}

func TestResumeMeasuresOnlyMissingRounds(t *testing.T) {
	table := &Table{}
	table.add(1, "gets", Multi, value{name: "rate", value: 7})
	table.add(1, "gets", "missing", value{name: "rate", value: 1}) // it has both rounds, and must not be started
	table.add(1, "gets", "missing", value{name: "rate", value: 2})
	st := stage{name: "gets", measure: func(context.Context, *side) ([]value, error) { return []value{{name: "rate", value: 9}}, nil }}
	for range 2 {
		err := runStages(t.Context(), t, Options{Rounds: 2, Resume: true}, table, []System{{Name: Multi}, {Name: "missing"}}, st)
		if got := table.Rows[0].Values[Multi]; err != nil || !slices.Equal(got, []float64{7, 9}) {
			t.Errorf("%v, %v", got, err)
		}
	}
}
