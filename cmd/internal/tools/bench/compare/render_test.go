package compare

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"braid/cmd/internal/tools/bench/render"
)

func TestSummaryDoesNotMixSizes(t *testing.T) {
	o, table := Options{Suite: Summary, Scale: 1, Sizes: DefaultSizes()}, &Table{}
	for _, keys := range []int64{5000, 5000, 6000} {
		o.Sizes.Keys = keys
		if err := o.describe(t.Context(), table); (err != nil) != (keys == 6000) || !strings.HasPrefix(table.Data, "5,000 keys") {
			t.Errorf("%d keys: %v, %q", keys, err, table.Data)
		}
		table.add(3, "puts", Multi, value{})
	}
}

func TestSummaryNamesTheReleaseAndDoesNotMixItsBuilds(t *testing.T) {
	table := &Table{}
	for _, commit := range []string{"aaaaaaa", "aaaaaaa", "bbbbbbb"} {
		binary := filepath.Join(t.TempDir(), "braid")
		script := "#!/bin/sh\nprintf 'braid Version: 9.1\\nGit SHA: " + commit + "\\nGo Version: go1\\n'\n"
		if err := os.WriteFile(binary, []byte(script), 0o700); err != nil {
			t.Fatal(err)
		}
		o := Options{Suite: Summary, Scale: 1, Sizes: DefaultSizes(), Driver: Driver{Systems: []System{{Name: Multi, Binary: binary}}}}
		if err := o.describe(t.Context(), table); (err != nil) != (commit == "bbbbbbb") || table.Commits[Multi] != "aaaaaaa" {
			t.Errorf("commit %s: %v, kept %q", commit, err, table.Commits)
		}
		table.add(3, "puts", Multi, value{})
	}
	var page strings.Builder
	if err := render.Markdown(&page, table); err != nil {
		t.Fatal(err)
	}
	if text := page.String(); !strings.Contains(text, "multi-group: braid 9.1.") || strings.Contains(text, "aaaaaaa") {
		t.Errorf("want the release without the commit in\n%s", text)
	}
}

func TestLossesAndFailuresAreShown(t *testing.T) {
	table := &Table{Failures: []Failure{{3, "gets", "it broke"}}}
	add := func(v value, system string, rounds ...float64) {
		for _, v.value = range rounds {
			table.add(3, "stage", system, v)
		}
	}
	cost := value{name: "bytes", section: sectionCost, headline: true}
	add(cost, Multi, 30, 50)
	add(cost, Etcd, 10, 10)
	add(cost, Tuned, 80)
	nodes := value{name: "nodes", section: sectionKubernetes, unit: unitCount, higher: true, headline: true, generatorLimited: true}
	add(nodes, Multi, 0, 0, 900)
	add(nodes, Etcd, 100, 100, 100)
	noisy := value{name: "noisy", section: sectionCost, unit: unitCount, headline: true}
	add(noisy, Multi, 10, 10, 40)
	add(noisy, Etcd, 30, 30, 30)
	for i := range plotRowsMax {
		add(value{name: fmt.Sprint("detail ", i)}, Multi, 1)
	}
	var page, picture strings.Builder
	if err := errors.Join(table.Page(&page, "a/page.md", "a/b/the plot.svg"), table.Plot(&picture)); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"| 40.0 |", "| **4.00** (3.00–5.00) |", "| 0.50 |", "80.0, 1 of 2 rounds", "0 (0–900) †", "gets, 3 nodes: it broke", "detail 0", "(b/the%20plot.svg)"} {
		if !strings.Contains(page.String(), want) {
			t.Errorf("%q is missing in\n%s", want, &page)
		}
	}
	// Costs are inverted, and one good round does not stand for two without a result.
	for text, want := range map[string]bool{">4.00× worse<": true, ">2.00× better<": true, ">nodes †<": true, ">undecided<": true, "3.00×": false, "measurements failed": true, "9.00×": false, "detail": false} {
		if strings.Contains(picture.String(), text) != want {
			t.Errorf("want %q: %v, in\n%s", text, want, &picture)
		}
	}
}

func TestUndecidedRowsAreNotLosses(t *testing.T) {
	for _, c := range []struct {
		higher bool
		ours   []float64
		want   string
	}{
		{true, []float64{8, 9, 11}, "0.90 (0.80–1.10)"},
		{true, []float64{8, 9, 10}, "0.90 (0.80–1.00)"},
		{true, []float64{7, 8, 9}, "0.80! (0.70–0.90)"},
		{false, []float64{9, 11, 12}, "1.10 (0.90–1.20)"},
		{false, []float64{11, 12, 13}, "1.20! (1.10–1.30)"},
	} {
		r := &Row{Higher: c.higher, Values: map[string][]float64{Multi: c.ours, Etcd: {10, 10, 10}}}
		if got := r.ratio(Etcd, "%s!"); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
