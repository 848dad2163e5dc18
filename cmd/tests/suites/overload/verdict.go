package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// measure is a row of the table, or one row for each step, path or kind of request.
type measure string

const (
	measured          measure = "measurement"
	goodput           measure = "successful puts"
	growth            measure = "puts against the better mode on three"
	refusals          measure = "refusals"
	otherErrors       measure = "other errors"
	unknownOutcomes   measure = "unknown outcomes"
	memory            measure = "peak RSS"
	databaseSize      measure = "size of the database"
	unplanned         measure = "unplanned elections"
	leasesLost        measure = "leases lost"
	wrongProbes       measure = "failed probes"
	wrongDoctor       measure = "doctor"
	logLines          measure = "log lines of a node"
	recoveryTime      measure = "time until latency is normal"
	bystanderFailures measure = "bystander's failures"
	bystanderP99      measure = "bystander's p99"
	bystanderDelay    measure = "bystander's longest delay"
	floodKept         measure = "flood's throughput"
	shown             measure = "" // has no target
)

// speedMeasures are rates and latencies, which depend on the machine.
var speedMeasures = []measure{goodput, growth, recoveryTime, bystanderP99, bystanderDelay, floodKept}

const (
	goodputMin, floodKeptMin, growthMin = 0.8, 0.7, 2.5
	p99Max                              = 0.2 // of etcd's
	recoverySecondsMax, delaySecondsMax = 5, 0.5
	logLinesMax                         = 1000
	growthSecondsMax                    = 100
)

// reading is one system's value in one row.
type reading struct {
	measure    measure
	name, text string
	target     string // empty if there is none
	met        bool
}

// readings describes r. other is etcd's result, or nil.
func (r *result) readings(other *result) (all []reading) {
	add := func(m measure, detail, target string, met bool, format string, args ...any) {
		all = append(all, reading{m, strings.TrimSpace(string(m) + " " + detail), fmt.Sprintf(format, args...), target, met})
	}
	if r.Error != "" {
		add(measured, "", "complete", false, "%s", strings.Join(strings.Fields(r.Error), " "))
		return all
	}

	peak := 0.0 // so far: fewer clients than saturate the cluster are no overload
	for _, s := range r.Steps {
		peak = max(peak, s.PerSecond)
		add(goodput, fmt.Sprintf("from %d clients", s.Clients), fmt.Sprintf("> %g%% of the peak", 100*goodputMin), s.PerSecond > goodputMin*peak,
			"%.0f/s (%.0f%%)", s.PerSecond, 100*s.PerSecond/cmp.Or(peak, 1))
	}
	if j := r.Join; j != nil {
		base, reached, text := max(r.Baseline, r.peak()), 0, "never"
		for second := len(j.PerSecond); second > 0; second-- {
			if j.rateAt(second) >= growthMin*base {
				reached, text = second, fmt.Sprintf("after %d s", second)
			}
		}
		last := j.rateAt(len(j.PerSecond))
		add(shown, "successful puts of a single group", "", false, "%.0f/s", r.Baseline)
		add(shown, "new nodes ready after", "", false, "%.0f s %s", j.Ready, strings.Join(strings.Fields(j.Stopped), " "))
		add(growth, "", fmt.Sprintf("%g× within %d s", growthMin, growthSecondsMax), base > 0 && reached > 0 && reached <= growthSecondsMax,
			"%.2f× (%.0f/s) at the end; %g× %s", last/base, last, growthMin, text)
	}

	if r.DatabaseBytes != nil {
		add(databaseSize, "", "", false, "%.0f MiB, and at most %d", r.databaseMiB(), slices.Max(r.DatabaseBytes)>>20)
	}

	others := maps.Clone(r.Flood.Errors)
	delete(others, refusal)
	add(refusals, "", "", false, "%d", r.Flood.Errors[refusal])
	add(otherErrors, "", "0", len(others) == 0, "%s", byText(others))
	add(unknownOutcomes, "", "0", len(r.Flood.Unknown) == 0, "%s", byText(r.Flood.Unknown))

	if r.Bystander != nil {
		failed, requests := map[string]int{}, 0
		for kind, s := range r.Bystander {
			requests += s.Requests
			for _, texts := range []map[string]int{s.Errors, s.Unknown} {
				for text, n := range texts {
					failed[kind+": "+text] += n
				}
			}
		}
		add(bystanderFailures, "", "0", requests > 0 && len(failed) == 0, "%s", byText(failed))
	}
	for _, kind := range slices.Sorted(maps.Keys(r.Bystander)) {
		s, idle := r.Bystander[kind], r.Idle[kind]
		if r.SlowBytesPerSecond > 0 {
			delay := max(s.Max-idle.P50, 0)
			add(bystanderDelay, "of a "+kind, fmt.Sprintf("< %g s", delaySecondsMax), delay < delaySecondsMax, "%.3f s", delay)
			continue
		}
		target, limit := "", 0.0
		if other != nil && other.Error == "" {
			limit = p99Max * other.Bystander[kind].P99
			target = fmt.Sprintf("≤ %.3f s, a fifth of etcd's", limit)
		}
		text := fmt.Sprintf("%.3f s", s.P99)
		if idle.Requests > 0 {
			text += fmt.Sprintf(" (idle %.3f s)", idle.P99)
		}
		add(bystanderP99, "of a "+kind, target, s.P99 <= limit, "%s", text)
	}
	if r.SlowBytesPerSecond > 0 {
		add(shown, "slow readers' throughput", "", false, "%.1f Mbit/s", r.SlowBytesPerSecond*8/1e6)
	} else if r.Bystander != nil && r.Steps == nil {
		add(floodKept, "", fmt.Sprintf("≥ %g%% of its own", 100*floodKeptMin), r.FloodBeside > 0 && r.FloodBeside >= floodKeptMin*r.FloodAlone,
			"%.1f/s of %.1f/s (%.0f%%)", r.FloodBeside, r.FloodAlone, 100*r.FloodBeside/cmp.Or(r.FloodAlone, 1))
	}

	largest := slices.MaxFunc(r.Nodes, func(a, b nodeReport) int { return cmp.Compare(a.PeakRSS, b.PeakRSS) })
	budget := ""
	if largest.Budget > 0 {
		budget = fmt.Sprintf(" of %d", largest.Budget>>20)
	}
	add(memory, "", "within the budget", largest.PeakRSS <= largest.Budget, "%d%s MiB", largest.PeakRSS>>20, budget)
	add(unplanned, "", "0", r.Elections == 0, "%d (and %d transfers)", r.Elections, r.Transfers)
	if r.Leases > 0 {
		add(leasesLost, "", "0", r.LeasesLost == 0, "%d of %d, at most %.1f s without a renewal", r.LeasesLost, r.Leases, r.RenewalGap)
	}
	for _, path := range slices.Sorted(maps.Keys(r.Probes)) {
		s := r.Probes[path]
		add(wrongProbes, "of "+path, "0", s.Requests > 0 && s.count() == 0, "%d of %d, slowest %.1f s%s", s.count(), s.Requests, s.Max, details(s.Errors))
	}
	for i, d := range r.Doctor {
		var codes []string
		for _, f := range d.Findings {
			codes = append(codes, f.Code)
		}
		add(wrongDoctor, fmt.Sprint("run ", i+1), "answers, no false outage", !d.wrong(), "%.1f s\n%s", d.Seconds,
			cmp.Or(d.Error, strings.Join(slices.Compact(slices.Sorted(slices.Values(codes))), ", "), "no finding"))
	}
	loudest := slices.MaxFunc(r.Nodes, func(a, b nodeReport) int { return a.LogLines - b.LogLines })
	frequent := maps.Clone(loudest.Messages)
	maps.DeleteFunc(frequent, func(_ string, n int) bool { return n < logLinesMax/10 })
	add(logLines, "", fmt.Sprint("< ", logLinesMax), loudest.LogLines < logLinesMax, "%d%s", loudest.LogLines, details(frequent))
	if r.Recovery != nil {
		over := ""
		if *r.Recovery >= recoveryMax.Seconds() {
			over = "over "
		}
		add(recoveryTime, "", fmt.Sprintf("≤ %d s", recoverySecondsMax), *r.Recovery <= recoverySecondsMax, "%s%.1f s", over, *r.Recovery)
	}
	return all
}

func byText(counts map[string]int) string { return fmt.Sprint(sum(counts), details(counts)) }

// details lists counts on lines of their own, the largest first.
func details(counts map[string]int) (text string) {
	for _, key := range slices.SortedFunc(maps.Keys(counts), func(a, b string) int { return cmp.Or(counts[b]-counts[a], cmp.Compare(a, b)) }) {
		text += fmt.Sprintf("\n%d × %s", counts[key], key)
	}
	return text
}

// outcome is one input on all systems.
type outcome struct {
	Input string  `json:"input"`
	About string  `json:"about"`
	Rows  []row   `json:"rows"`
	Braid *result `json:"braid,omitempty"`
	Etcd  *result `json:"etcd,omitempty"`
	// Release is set if the rows compare Braid with that release instead of etcd. Released has its result of each round.
	Release  string    `json:"release,omitempty"`
	Released []*result `json:"released,omitempty"`
}

// row has values whose further lines are details.
type row struct {
	Measure string `json:"measure"`
	Braid   string `json:"braid,omitempty"`
	Etcd    string `json:"etcd,omitempty"`
	Release string `json:"release,omitempty"`
	Target  string `json:"target,omitempty"`
	Missed  bool   `json:"missed,omitempty"`
	Speed   bool   `json:"speed,omitempty"` // a miss is only a matter of speed
}

// judge accepts nil for a system that did not run.
func judge(in input, braid, etcd *result) outcome {
	o := outcome{Input: in.name, About: in.about, Braid: braid, Etcd: etcd}
	rowOf := func(r reading, judged bool) *row {
		i := slices.IndexFunc(o.Rows, func(row row) bool { return row.Measure == r.name })
		if i < 0 {
			i, o.Rows = len(o.Rows), append(o.Rows, row{Measure: r.name})
		}
		if r.measure == measured || judged && r.target != "" {
			o.Rows[i].Target, o.Rows[i].Missed = r.target, !r.met
		}
		return &o.Rows[i]
	}
	if braid != nil {
		for _, r := range braid.readings(etcd) {
			row := rowOf(r, slices.Contains(in.targets, r.measure))
			row.Braid = r.text
			row.Speed = slices.Contains(speedMeasures, r.measure) && !braid.stalled()
		}
	}
	if etcd != nil {
		for _, r := range etcd.readings(nil) {
			rowOf(r, false).Etcd = r.text
		}
	}
	return o
}
