package compare

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"braid/cmd/internal/tools/bench/render"
)

func TestSumMetrics(t *testing.T) {
	text := "# HELP a_total x\na_total{x=\"1\"} 2\na_total{x=\"} 3\"} 3\na_total_more 7\nb 1.5e3\n"
	sums, err := sumMetrics(strings.NewReader(text), []string{"a_total", "b", "c"})
	if err != nil || sums["a_total"] != 5 || sums["b"] != 1500 || len(sums) != 2 {
		t.Error(sums, err)
	}
}

// TestInterruptedStage: rows that were measured before go when there are new ones for them.
func TestInterruptedStage(t *testing.T) {
	old := value{name: "rate", unit: "/s", value: 7, higher: true}
	table := &Table{}
	table.add(1, "gets", Multi, old)
	var rounds int
	var interrupt func()
	st := stage{name: "gets", measure: func(context.Context, *side) ([]value, error) {
		if rounds--; rounds < 0 {
			interrupt()
			return nil, context.Canceled
		}
		return []value{{name: "rate", unit: "/s", value: 9, higher: true}}, nil
	}}
	for _, c := range []struct {
		rounds int
		want   []float64
	}{{0, []float64{7}}, {1, []float64{9}}, {2, []float64{9, 9}}} {
		rounds = c.rounds
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		interrupt = cancel
		if err := runStages(ctx, t, Options{Rounds: 2}, table, []System{{Name: Multi}}, st); err != nil {
			t.Errorf("%d rounds: %v", c.rounds, err)
		}
		if got := table.Rows[0].Values[Multi]; len(table.Rows) != 1 || !slices.Equal(got, c.want) {
			t.Errorf("after %d rounds the row has %v, want %v", c.rounds, got, c.want)
		}
	}
}

func TestTable(t *testing.T) {
	table := &Table{Runs: []string{"braid bench compare"}}
	lower := func(v float64) value { return value{name: "cpu", unit: "s", value: v, goal: 0.65} }
	for i, v := range []float64{0.5, 0.6, 0.7} {
		table.add(3, "puts", Multi, lower(v))
		table.add(3, "puts", Etcd, lower(1))
		table.add(3, "puts", Single, lower(float64(i+1)))
	}
	table.add(1, "gets", Multi, value{name: "rate", unit: "/s", value: 90, higher: true, goal: 1.1, failed: 3})
	table.add(1, "gets", Etcd, value{name: "rate", unit: "/s", value: 100, higher: true, goal: 1.1})
	table.add(1, "txn", Multi, value{name: "times", unit: "×", value: 2.5, goal: 3, absolute: true})
	cpu := table.Rows[0]
	if s := cpu.Against(Etcd); s.Median != 0.6 || s.Least != 0.5 || s.Most != 0.7 {
		t.Errorf("ratios %+v", s)
	}
	for _, write := range []func(*strings.Builder) error{
		func(b *strings.Builder) error { return render.Text(b, table) },
		func(b *strings.Builder) error { return render.Markdown(b, table) },
	} {
		var out strings.Builder
		if err := write(&out); err != nil {
			t.Fatal(err)
		}
		if text := out.String(); strings.Contains(text, "goal") || strings.ContainsAny(text, "≤≥") {
			t.Errorf("goals in\n%s", text)
		}
		for _, want := range []string{"3 nodes", "1 node", "0.600 (0.500–0.700)", "0.60 (0.50–0.70)", "90.0, 3 failed"} {
			if !strings.Contains(out.String(), want) {
				t.Errorf("%q is missing in\n%s", want, out.String())
			}
		}
	}
	var picture strings.Builder
	if err := table.Plot(&picture); err != nil || !strings.Contains(picture.String(), "cpu, 3 nodes") {
		t.Error(err, picture.String())
	}

	path := filepath.Join(t.TempDir(), "table.json")
	if err := Save(path, table); err != nil {
		t.Fatal(err)
	}
	again, none := &Table{}, &Table{}
	err := Load(path, again)
	if err != nil || len(again.Rows) != 3 || again.Rows[0].Values[Multi][1] != 0.6 || again.Rows[0].Goal != 0.65 {
		t.Error(again, err)
	}
	again.drop(1, "gets")
	if len(again.Rows) != 2 {
		t.Error("the stage is still there")
	}
	err = Load(filepath.Join(t.TempDir(), "none"), none)
	if err != nil || len(none.Rows) != 0 {
		t.Error(none, err)
	}
}

// TestTableWithoutEtcd has neither goals nor columns of what was not measured, and a picture all the same.
func TestTableWithoutEtcd(t *testing.T) {
	table := &Table{}
	table.add(1, "gets", Multi, value{name: "rate", unit: "/s", value: 90, higher: true, goal: 1.1})
	table.add(1, "gets", Single, value{name: "rate", unit: "/s", value: 100, higher: true, goal: 1.1})
	var text, markdown, picture strings.Builder
	if err := errors.Join(render.Text(&text, table), render.Markdown(&markdown, table), table.Plot(&picture)); err != nil {
		t.Fatal(err)
	}
	for _, out := range []string{text.String(), markdown.String()} {
		if strings.Contains(out, "goal") || strings.Contains(out, "≥") || strings.Contains(out, "etcd") || !strings.Contains(out, "0.90") {
			t.Error(out)
		}
	}
	for _, want := range []string{">rate<", "against single-group", ">1.11× worse<"} {
		if !strings.Contains(picture.String(), want) {
			t.Errorf("%q is missing in\n%s", want, picture.String())
		}
	}
}

// TestTableOfTwoBuilds shows what a change brought.
func TestTableOfTwoBuilds(t *testing.T) {
	table := &Table{}
	table.add(3, "puts", Multi, value{name: "rate", unit: "/s", value: 90, higher: true})
	table.add(3, "puts", Before, value{name: "rate", unit: "/s", value: 60, higher: true})
	var out strings.Builder
	if err := render.Text(&out, table); err != nil || !strings.Contains(out.String(), "multi/before") || !strings.Contains(out.String(), "1.50") || strings.Contains(out.String(), "single") {
		t.Error(err, out.String())
	}
}

// TestRowsFollowTheSuite measures stages out of order, as a table made in pieces has them.
func TestRowsFollowTheSuite(t *testing.T) {
	table := &Table{}
	for _, at := range []struct {
		nodes int
		stage string
	}{{1, "gets"}, {3, "memory"}, {1, "puts"}, {3, "puts"}} {
		table.add(at.nodes, at.stage, Multi, value{name: "x", value: 1})
	}
	table.sort(suites[Readme].stageNames())
	var got []string
	for _, r := range table.Rows {
		got = append(got, nodesText(r.Nodes)+" "+r.Stage)
	}
	if want := []string{"3 nodes puts", "3 nodes memory", "1 node puts", "1 node gets"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// TestDiskStageIsNotYoung: whatever the scale, more is put first than the 256 MiB of log that are
// written twice.
func TestDiskStageIsNotYoung(t *testing.T) {
	for _, scale := range []float64{0.01, 0.5, 1} {
		s := &side{params: (&Options{Suite: Readme, Scale: scale, Sizes: DefaultSizes()}).params()}
		s.space = diskSpace(s.params)
		l := s.load("put")
		if put := l.Keys.Space * int64(l.Keys.Size+l.ValueSize); put < 300<<20 {
			t.Errorf("scale %g: %d bytes are put", scale, put)
		}
	}
}

func TestOptionsValidate(t *testing.T) {
	good := Options{Suite: "readme", Rounds: 1, Scale: 1, Sizes: DefaultSizes(), Driver: Driver{Nodes: []int{1}, Systems: []System{{Name: Multi}}}}
	if err := good.Validate(); err != nil {
		t.Error(err)
	}
	for want, change := range map[string]func(*Options){
		"no suite":     func(o *Options) { o.Suite = "x" },
		"no stage":     func(o *Options) { o.Stages = []string{"pits"} },
		"1, 3 or 5":    func(o *Options) { o.Nodes = []int{2} },
		"one round":    func(o *Options) { o.Rounds = 0 },
		"the scale":    func(o *Options) { o.Scale = 0 },
		"at least one": func(o *Options) { o.Systems = nil },
	} {
		bad := good
		change(&bad)
		if err := bad.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// --stages and the kept results know a stage only by its name.
func TestStageNamesAreUnique(t *testing.T) {
	for name, suite := range suites {
		if names := slices.Sorted(slices.Values(suite.stageNames())); len(slices.Compact(slices.Clone(names))) != len(names) {
			t.Errorf("%s has the stages %q", name, names)
		}
	}
}
