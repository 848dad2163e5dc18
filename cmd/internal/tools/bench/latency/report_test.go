package latency

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/tools/bench/render"
)

func TestTimingsCoverTheMeasuredTime(t *testing.T) {
	start := time.Unix(1000, 0)
	r := &recorder{}
	r.add(Put, start, start.Add(time.Hour), nil)
	r.measureFrom(start)
	r.measureUntil(start.Add(time.Second))
	r.add(Put, start.Add(-1), start.Add(time.Hour), nil)
	r.add(Put, start.Add(time.Minute), start.Add(time.Hour), nil)
	for ms := 200; ms > 0; ms-- {
		r.add(Put, start, start.Add(time.Duration(ms)*time.Millisecond), nil)
	}
	r.add(Put, start, start.Add(time.Hour), errors.New("first"))
	r.add(Put, start, start, errors.New("second"))
	r.add(Get, start, start, errors.New("only"))
	want := []Timing{
		{Operation: Put, Succeeded: 200, Failed: 2, Error: "first", P50: 100, P99: 198, Mean: 100.5},
		{Operation: Get, Failed: 1, Error: "only"},
	}
	if got := r.timings(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestRatiosAndTargets(t *testing.T) {
	timing := func(op Operation, p50, p99 float64) Timing {
		return Timing{Operation: op, Succeeded: 1, P50: p50, P99: p99}
	}
	five, nine := Cluster{"braid", 5}, Cluster{"braid", 9}
	r := &Report{}
	for _, result := range []Result{
		{Cluster: five, Condition: Down, Timings: []Timing{timing(Put, 999, 999)}}, // replaced by the next
		{Cluster: five, Condition: Down, Timings: []Timing{timing(Put, 88, 500)}},
		{Cluster: five, Condition: Mixed, Timings: []Timing{{Operation: Put, Succeeded: 1, Failed: 3, P50: 70, Error: "timeout"}}},
		{Cluster: nine, Condition: Healthy, Timings: []Timing{timing(Put, 120, 250)}},
		{Cluster: nine, Condition: Far, Timings: []Timing{timing(Put, 900, 220)}},
		{Cluster: nine, Condition: OneClient, Timings: []Timing{timing(Put, 100, 0), timing(FirstPut, 130, 0), timing(Revoke, 210, 0)}},
		{Cluster: baseline, Condition: Down, Timings: []Timing{timing(Put, 80, 100)}},
		{Cluster: baseline, Condition: Mixed, Timings: []Timing{timing(Put, 70, 100)}},
		{Cluster: baseline, Condition: Healthy, Timings: []Timing{timing(Put, 80, 100)}},
		{Cluster: baseline, Condition: Far, Timings: []Timing{timing(Put, 80, 110)}},
		{Cluster: baseline, Condition: OneClient, Timings: []Timing{timing(Txn, 50, 0), timing(FirstPut, 50, 0), timing(Revoke, 70, 0)}},
	} {
		r.Add(result)
	}
	want := []struct {
		ratios  []float64
		outcome Outcome
	}{
		{[]float64{1.1}, Met}, {[]float64{1}, Failed}, {nil, NotMeasured}, {[]float64{1.5, 2.5}, Missed},
		{[]float64{2}, Met}, {[]float64{1.3}, Met}, {[]float64{3}, Missed},
	}
	if len(r.Targets) != len(want) {
		t.Fatalf("%d targets", len(r.Targets))
	}
	for i, v := range r.Targets {
		if !reflect.DeepEqual(v.Ratios, want[i].ratios) || v.Outcome != want[i].outcome {
			t.Errorf("%s: %v, %s; want %v", v.Name, v.Ratios, v.Outcome, want[i])
		}
	}
	var text strings.Builder
	if err := render.Markdown(&text, r); err != nil {
		t.Fatal(err)
	}
	for _, row := range []string{
		"| One client, p50 | etcd on 5 | braid on 5 | braid on 9 |",
		"| put | - | - | 100.0 |",
		"| a lease's first put | 50.0 | - | 130.0 (2.60×) |",
		"| put | 70.0 | 70.0 (1.00×) [3 failed] | - |",
		"| one follower down, p99 | 100.0 | 500.0 (5.00×) | - |",
		"| braid | 1.50× and 2.50× | 2× and 2.2× | missed |",
		"| braid on 5 | mix | put | timeout |",
	} {
		if !strings.Contains(text.String(), row) {
			t.Errorf("no row %q in:\n%s", row, &text)
		}
	}
}
