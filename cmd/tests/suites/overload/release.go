package main

import (
	"cmp"
	"fmt"
	"strings"

	"braid/cmd/tests/etcdbin"
)

// releaseMin is the part of a release's figure that Braid must reach. It allows half the loss that goodputMin does.
const releaseMin = 0.9

// databaseMax allows for noise, and for a higher rate, which leaves more history.
const databaseMax = 1.2

func (s system) isRelease() bool { return s.name != braid && s.name != etcd }

func findRelease(name string) (system, error) {
	release, err := etcdbin.FindRelease(name)
	if err != nil {
		return system{}, err
	}
	bin, err := release.Binary()
	return system{name, bin}, err
}

// kept is a step's share of the peak until then.
func (r *result) kept(step int) float64 {
	return r.Steps[step].PerSecond / cmp.Or((&result{Steps: r.Steps[:step+1]}).peak(), 1)
}

// compareWithRelease judges the medians of Braid's rounds by those of a release's rounds.
func compareWithRelease(in input, braid []*result, name string, released []*result) outcome {
	o := outcome{Input: in.name + " against " + name, About: "the median, and each round", Release: name, Released: released}
	braidError, releaseError := firstError(braid), firstError(released)
	if braidError != "" || releaseError != "" {
		o.Rows = []row{{Measure: string(measured), Braid: braidError, Release: releaseError, Target: "complete", Missed: true}}
		return o
	}
	add := func(measure, format, target string, value func(*result) float64, met func(own, other float64) bool) *row {
		own, ownText := median(braid, format, value)
		other, otherText := median(released, format, value)
		o.Rows = append(o.Rows, row{Measure: measure, Braid: ownText, Release: otherText, Target: target, Missed: !met(own, other)})
		return &o.Rows[len(o.Rows)-1]
	}
	rate := func(measure, format string, value func(*result) float64) {
		target := fmt.Sprintf("≥ %g%% of the release's", 100*releaseMin)
		add(measure, format, target, value, func(own, other float64) bool { return own >= releaseMin*other }).Speed = true
	}
	count := func(m measure, value func(*result) int) {
		add(string(m), "%.0f", "≤ the release's", func(r *result) float64 { return float64(value(r)) }, func(own, other float64) bool { return own <= other })
	}
	for i, s := range braid[0].Steps {
		rate(fmt.Sprintf("%s from %d clients", goodput, s.Clients), "%.0f/s", func(r *result) float64 { return r.Steps[i].PerSecond })
		if i > 0 {
			rate(fmt.Sprintf("share of the peak with %d clients", s.Clients), "%.0f%%", func(r *result) float64 { return 100 * r.kept(i) })
		}
	}
	if braid[0].FloodAlone > 0 {
		rate(string(floodKept), "%.1f/s", func(r *result) float64 { return r.FloodBeside })
	}
	if braid[0].DatabaseBytes != nil {
		add(string(databaseSize), "%.0f MiB", fmt.Sprintf("≤ %g times the release's", databaseMax),
			(*result).databaseMiB, func(own, other float64) bool { return own <= databaseMax*other })
	}
	count(unknownOutcomes, func(r *result) int { return sum(r.Flood.Unknown) })
	count(unplanned, func(r *result) int { return r.Elections })
	count(leasesLost, func(r *result) int { return r.LeasesLost })
	return o
}

func firstError(rounds []*result) string {
	for _, r := range rounds {
		if r.Error != "" {
			return strings.Join(strings.Fields(r.Error), " ")
		}
	}
	return ""
}

// median also returns a text that lists every round's value after it.
func median(rounds []*result, format string, value func(*result) float64) (_ float64, text string) {
	var values []float64
	var texts []string
	for _, r := range rounds {
		values = append(values, value(r))
		texts = append(texts, fmt.Sprintf(format, value(r)))
	}
	m := middle(values)
	return m, fmt.Sprintf(format+" (%s)", m, strings.Join(texts, ", "))
}
