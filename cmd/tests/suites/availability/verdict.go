package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// result is what one system did in one cell.
type result struct {
	System string `json:"system"`
	// Digest is the SHA-256 of the system's binary.
	Digest string `json:"digest"`

	// Clients are those of all nodes but the condition's target.
	Clients service `json:"clients"`
	Target  service `json:"target,omitzero"`

	Elections     int `json:"elections"`
	Transfers     int `json:"transfers"`
	LeasesLost    int `json:"leasesLost"`
	LeasesOverdue int `json:"leasesOverdue"`
	// WrongProbes counts, by path, the probes that contradicted the node's clients.
	WrongProbes map[string]int `json:"wrongProbes"`
	// Sick is set for the build under test in the conditions whose sick node the doctor must name.
	Sick *examination `json:"sick,omitempty"`
	// LastChoices is set for the build under test in the conditions that treat all nodes alike.
	LastChoices []string `json:"lastChoices,omitempty"`
	// Error says why the measurement is incomplete.
	Error string `json:"error,omitempty"`
}

// service is what the clients of some nodes experienced.
type service struct {
	Nodes    int           `json:"nodes"`
	Requests int           `json:"requests"`
	Failed   int           `json:"failed"`
	Pause    time.Duration `json:"longestPauseNanoseconds"`
	// PerRound is how many requests these clients start in a round.
	PerRound int `json:"requestsPerRound"`
}

func (s *service) add(h history, perRound int) {
	s.Nodes++
	s.PerRound += perRound
	s.Pause = max(s.Pause, h.longestPause())
	for _, r := range h.Requests {
		if !r.Skipped {
			s.Requests++
		}
		if r.Error != "" {
			s.Failed++
		}
	}
}

// resolution is by how much two measurements of one pause can differ: it is sampled once a round at each end.
const resolution = 2 * round

// worse lists the measures in which Braid is worse than a control beyond the tolerance, which README.md explains.
func worse(braid, control *result, election time.Duration) (reasons []string) {
	// Raft draws each timeout from [election, 2*election).
	jitter := time.Duration(control.Elections) * election
	rounds := int((resolution + jitter) / round)
	check := func(measure string, b, e, tolerance int) {
		if b > e+tolerance {
			reasons = append(reasons, measure)
		}
	}
	// tolerate grants a tolerance only where timing decides the count.
	tolerate := func(e, tolerance int) int {
		if e == 0 && control.Elections == 0 {
			return 0
		}
		return tolerance
	}
	compare := func(prefix string, b, e service) {
		check(prefix+"failed", b.Failed, e.Failed, tolerate(e.Failed, rounds*e.PerRound))
		if b.Pause > e.Pause+resolution+jitter {
			reasons = append(reasons, prefix+"pause")
		}
	}
	compare("", braid.Clients, control.Clients)
	compare("target ", braid.Target, control.Target)
	check("elections", braid.Elections, control.Elections, min(control.Elections, 1))
	check("leases lost", braid.LeasesLost, control.LeasesLost, 0)
	check("leases overdue", braid.LeasesOverdue, control.LeasesOverdue, 0)
	for _, path := range healthPaths {
		e := control.WrongProbes[path]
		check(path, braid.WrongProbes[path], e, tolerate(e, rounds*(control.Clients.Nodes+control.Target.Nodes)))
	}
	return reasons
}

type verdict string

const (
	verdictOK verdict = "ok"
	// verdictFlawless is ok without all controls: none of their results could make Braid's worse.
	verdictFlawless verdict = "flawless"
	verdictWorse    verdict = "worse"
	verdictError    verdict = "error"
	verdictNone     verdict = "not compared"
)

// outcome is one cell's results. A system that did not run has none.
type outcome struct {
	Cell     string    `json:"cell"`
	Braid    *result   `json:"braid,omitempty"`
	Etcd     *result   `json:"etcd,omitempty"`
	Releases []*result `json:"releases,omitempty"`
	Verdict  verdict   `json:"verdict"`
	Reasons  []string  `json:"reasons,omitempty"`
	// Tolerable is set if Braid is worse only than etcd, and only in speed or as documented.
	Tolerable bool `json:"tolerable,omitempty"`
}

// results returns those that exist.
func (o outcome) results() []*result {
	return slices.DeleteFunc(append([]*result{o.Braid, o.Etcd}, o.Releases...), func(r *result) bool { return r == nil })
}

// worse is the function of that name, less the measures by which the condition is not judged.
func (c cell) worse(braid, control *result) []string {
	return slices.DeleteFunc(worse(braid, control, c.condition.electionTimeout()), func(measure string) bool {
		// Replacing a sick member's leaders takes elections, and nothing can serve its own clients.
		return c.condition.sick && (measure == "elections" || strings.HasPrefix(measure, "target "))
	})
}

// flawless reports whether a result is within the tolerance of a control that had no failure, pause or election at
// all. Every tolerance grows with the control's figures, so no real control can make that result worse.
func (c cell) flawless(braid *result) bool {
	return braid.Error == "" && len(c.worse(braid, &result{})) == 0
}

// judge compares Braid with each control, so in every measure the best of them counts. complete says that no control
// is missing. A system that did not run is nil.
func judge(c cell, complete bool, braid, etcd *result, releases ...*result) outcome {
	o := outcome{Cell: c.name(), Braid: braid, Etcd: etcd, Releases: releases}
	if slices.ContainsFunc(o.results(), func(r *result) bool { return r.Error != "" }) {
		o.Verdict = verdictError
		return o
	}
	if braid == nil {
		o.Verdict = verdictNone
		return o
	}
	if etcd != nil {
		o.Reasons = c.worse(braid, etcd)
	}
	for _, release := range releases {
		for _, measure := range c.worse(braid, release) {
			o.Reasons = append(o.Reasons, measure+" against "+release.System)
		}
	}
	o.Reasons = append(o.Reasons, c.condition.unmet(braid)...)
	switch {
	case len(o.Reasons) > 0:
		o.Verdict = verdictWorse
		o.Tolerable = !slices.ContainsFunc(o.Reasons, func(reason string) bool { return !c.tolerable(reason) })
	case complete && len(o.results()) > 1:
		o.Verdict = verdictOK
	case c.flawless(braid):
		o.Verdict = verdictFlawless
	default:
		o.Verdict = verdictNone
	}
	return o
}

// tolerable reports whether being worse than etcd in a measure is a matter of speed, or a difference that
// docs/differences.md has. No reason that names a release is tolerable.
func (c cell) tolerable(measure string) bool {
	switch strings.TrimPrefix(measure, "target ") {
	case "pause":
		return true
	case "failed", "elections":
		// With leaders apart, the follower leads a region.
		return c.condition.name == "paused-follower" && c.shape.leaders == "apart"
	case readyz, health:
		// Only one region stalls, whereas etcd serves nothing.
		return c.condition.name == "failover-behind"
	}
	return false
}

// summarize describes the cells in which Braid is tolerably worse. The error names the other cells in which it is
// worse, and those that could not be measured.
func summarize(outcomes []outcome) (misses []string, err error) {
	var failures []string
	for _, o := range outcomes {
		text := fmt.Sprintf("%s is worse (%s)", o.Cell, strings.Join(o.Reasons, ", "))
		switch {
		case o.Verdict == verdictError:
			failures = append(failures, o.Cell+" could not be measured")
		case o.Verdict == verdictWorse && o.Tolerable:
			misses = append(misses, text)
		case o.Verdict == verdictWorse:
			failures = append(failures, text)
		}
	}
	if len(failures) > 0 {
		err = errors.New(strings.Join(failures, "; "))
	}
	return misses, err
}
