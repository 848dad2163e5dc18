package main

import (
	"context"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestEveryTargetCanBeMissed(t *testing.T) {
	good := func() *result {
		return &result{
			Steps: []step{{300, 500}, {3000, 1000}, {9000, 810}}, Baseline: 1200, Join: &joinReport{PerSecond: slices.Repeat([]float64{3100}, 100)},
			Flood: Failures{Errors: map[string]int{refusal: 9}}, Recovery: new(4.0), Leases: 9, Transfers: 2,
			Probes: map[string]summary{"/livez": {Requests: 5}}, Doctor: []diagnosis{{Findings: []finding{{Code: "hot-key"}}}},
			Bystander: map[string]summary{"put": {Requests: 5, P99: 0.19, Max: 0.4}}, Nodes: []nodeReport{{PeakRSS: 1, Budget: 2, LogLines: 999}},
		}
	}
	failed := summary{Requests: 5, Failures: Failures{Errors: map[string]int{refusal: 1}}}
	etcd := &result{Bystander: map[string]summary{"put": {P99: 1}}, Nodes: []nodeReport{{}}}
	for want, spoil := range map[measure]func(*result){
		shown:             func(r *result) { r.Flood.add(status.Error(codes.Unknown, refusal), true) },
		measured:          func(r *result) { r.Error = "n1 exited" },
		goodput:           func(r *result) { r.Steps[2].PerSecond = 790 },
		growth:            func(r *result) { r.Baseline = 1300 },
		otherErrors:       func(r *result) { r.Flood.add(rpctypes.ErrGRPCNoSpace, true) },
		unknownOutcomes:   func(r *result) { r.Flood.add(status.FromContextError(context.DeadlineExceeded).Err(), true) },
		memory:            func(r *result) { r.Nodes[0].PeakRSS = 3 },
		unplanned:         func(r *result) { r.Elections = 1 },
		leasesLost:        func(r *result) { r.LeasesLost = 1 },
		wrongProbes:       func(r *result) { r.Probes["/livez"] = failed },
		wrongDoctor:       func(r *result) { r.Doctor[0].Findings[0].Code = "partition" },
		logLines:          func(r *result) { r.Nodes[0].LogLines++ },
		recoveryTime:      func(r *result) { *r.Recovery = 6 },
		bystanderFailures: func(r *result) { r.Bystander["put"] = failed },
		bystanderP99:      func(r *result) { r.Bystander["put"] = summary{Requests: 5, P99: 0.21} },
		bystanderDelay:    func(r *result) { r.SlowBytesPerSecond, r.Bystander["put"] = 1, summary{Requests: 5, Max: 0.6} },
		floodKept:         func(r *result) { r.Steps, r.FloodAlone, r.FloodBeside = nil, 100, 69 },
	} {
		r, missed := good(), shown
		spoil(r)
		for _, reading := range r.readings(etcd) {
			if reading.target != "" && !reading.met {
				missed += reading.measure
			}
		}
		if missed != want {
			t.Errorf("missed %q, want %q", missed, want)
		}
	}
}

func TestOnlySpeedTargetsAreMisses(t *testing.T) {
	in := input{name: "B", targets: []measure{goodput, recoveryTime, unknownOutcomes, leasesLost, memory}}
	for name, c := range map[string]struct {
		spoil         func(*result)
		miss, failure bool
	}{
		"nothing":            {func(*result) {}, false, false},
		"fewer puts":         {func(r *result) { r.Steps[1].PerSecond = 100 }, true, false},
		"a slow recovery":    {func(r *result) { r.Recovery = new(6.0) }, true, false},
		"no puts":            {func(r *result) { r.Steps[1].PerSecond = 0 }, false, true},
		"no recovery":        {func(r *result) { r.Recovery = new(recoveryMax.Seconds()) }, false, true},
		"memory":             {func(r *result) { r.Nodes[0].PeakRSS = 3 }, false, true},
		"no measurement":     {func(r *result) { r.Error = "n1 exited" }, false, true},
		"a lease, and speed": {func(r *result) { r.LeasesLost, r.Recovery = 1, new(6.0) }, true, true},
	} {
		r := &result{Steps: []step{{300, 500}, {3000, 500}}, Leases: 9, Nodes: []nodeReport{{PeakRSS: 1, Budget: 2}}}
		c.spoil(r)
		if misses, err := summarize([]outcome{judge(in, r, nil)}); (misses != nil) != c.miss || (err != nil) != c.failure {
			t.Errorf("%s: misses %q, failure %v", name, misses, err)
		}
	}
}

func TestLogLinesAreThoseOfTheDefaultLevel(t *testing.T) {
	r := readLog([]byte(`{"level":"info","msg":"memory budget","budget-bytes":7}
{"level":"debug","msg":"1 became leader at term 2"}
{"level":"info","msg":"[core] [Server #1] Server created"}
{"level":"warn","msg":"request stats"}
panic: no JSON
`))
	if r.LogLines != 3 || r.DebugLines != 2 || r.Budget != 7 || r.Messages["request stats"] != 1 {
		t.Errorf("%+v", r)
	}
}
