package compare

import (
	"io"
	"path/filepath"
	"strings"
	"testing"

	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/render"
)

func tableRow(load, system string, nodes int, perSecond float64) ScaleRow {
	return ScaleRow{Load: load, System: system, Nodes: nodes, Result: &RowResult{PerSecond: perSecond, PerBusiestCPUSecond: 1000}}
}

func TestTableComparesWithTheBetterModeAndTheReference(t *testing.T) {
	leases := tableRow("lease-revoke", Multi, 9, 90)
	leases.BeforeSplit = tableRow("", "", 0, 120).Result
	r := &ScaleReport{}
	r.addRows([]ScaleRow{
		leases, tableRow("lease-revoke", Multi, 3, 60), tableRow("lease-revoke", Single, 3, 50), tableRow("lease-revoke", Etcd, 3, 900),
		tableRow(loadBarePut, Multi, 9, 750), tableRow(loadBarePut, Multi, 3, 200), tableRow(loadBarePut, Single, 3, 250),
		tableRow(loadBareGet, Multi, 9, 400), tableRow(loadBareGet, Multi, 3, 100),
		tableRow("list", Multi, 9, 20), tableRow("list", Multi, 3, 10),
		tableRow("kubernetes", Multi, 9, 30),
	})
	r.compare()
	var out strings.Builder
	if err := render.Text(&out, r); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"bare-put braid, 9 nodes 750 3.00× 1.00", "lease-revoke braid, 9 nodes 90.0 1.50× 0.50", "list braid, 9 nodes 20.0 2.00× 0.50",
		"kubernetes braid, 9 nodes 30.0 - -", "lease-revoke braid, 9 nodes 120 90.0 0.75×",
	} {
		if !strings.Contains(strings.Join(strings.Fields(out.String()), " "), want) {
			t.Errorf("no %q in:\n%s", want, &out)
		}
	}
}

func TestRowHasTheMedianSampleAndTheRange(t *testing.T) {
	for want, rates := range map[string][]float64{"200": {200}, "200 (200–900)": {900, 200}, "300 (200–900)": {300, 900, 200}} {
		var row ScaleRow
		var samples []*RowResult
		for _, rate := range rates {
			samples = append(samples, tableRow("", "", 0, rate).Result)
		}
		row.setSamples(samples)
		if got := row.rateText(); got != want {
			t.Errorf("%v: got %q, want %q", rates, got, want)
		}
	}
}

func TestRowCountsTheFailuresOfAllSamples(t *testing.T) {
	var row ScaleRow
	row.setSamples([]*RowResult{
		{PerSecond: 90, Failed: 19},
		{PerSecond: 150, Failed: 1},
		{PerSecond: 230},
	})
	if row.Result.Failed != 20 {
		t.Errorf("%d requests failed, want 20", row.Result.Failed)
	}
}

func TestPlotShowsTheChosenLoads(t *testing.T) {
	r := &ScaleReport{Loads: ScaleLoads{"list", "kubernetes"}}
	r.addRows([]ScaleRow{tableRow("list", Multi, 9, 437), tableRow("list", Etcd, 3, 123), tableRow(loadBarePut, Multi, 9, 751)})
	var out strings.Builder
	if err := r.Plot(&out); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]bool{"list: pages per second": true, ">437<": true, ">123<": true, ">751<": false, "kubernetes": false} {
		if strings.Contains(out.String(), text) != want {
			t.Errorf("whether the plot has %q should be %v:\n%s", text, want, &out)
		}
	}
}

func TestMethodCountsTheSamples(t *testing.T) {
	table := []ScaleRow{tableRow("list", Multi, 9, 437)}
	for _, tc := range []struct {
		report ScaleReport
		want   string
	}{
		{ScaleReport{Loads: ScaleLoads{"list"}, Samples: 1, Table: table}, "; one run of"},
		{ScaleReport{Loads: ScaleLoads{"list"}, Samples: 3, Table: table}, "; medians of 3 samples of"},
		{ScaleReport{Loads: ScaleLoads{loadPut, "list"}, Samples: 3, Table: table}, "; medians of 3 samples of"},
	} {
		if got := strings.Join(tc.report.method(), " "); !strings.Contains(got, tc.want) {
			t.Errorf("%v: got %q, want %q in it", tc.report.Loads, got, tc.want)
		}
	}
}

func TestKeptRowsAreNotMeasuredAgain(t *testing.T) {
	kept := &ScaleReport{Keys: 1000, Loads: ScaleLoads{loadTable}, Table: []ScaleRow{tableRow("list", Multi, 3, 10)}}
	o := ScaleOptions{Loads: ScaleLoads{"list"}, Samples: 1, Driver: Driver{Keep: filepath.Join(t.TempDir(), "scale.json"), Nodes: []int{3}, Dir: t.TempDir(), Bar: bench.NewBar(io.Discard)}}
	if err := o.save(kept); err != nil {
		t.Fatal(err)
	}
	if err := o.resume(t.Context(), &ScaleReport{Keys: 1000, Loads: o.Loads, Replicas: 5}); err == nil {
		t.Error("rows with other replicas were merged")
	}
	r := &ScaleReport{Keys: 1000, Loads: o.Loads}
	if err := o.resume(t.Context(), r); err != nil {
		t.Fatal(err)
	}
	o.Systems = []System{{Name: Multi, Binary: filepath.Join(o.Dir, "missing")}}
	if err := o.measure(t.Context(), nil, r); err != nil || len(r.Table) != 1 {
		t.Errorf("%d rows: %v", len(r.Table), err)
	}
	o.Loads = ScaleLoads{"list", "lease-revoke"}
	if err := o.measure(t.Context(), nil, r); err == nil {
		t.Error("a cluster that cannot start did not fail the table")
	}
}
