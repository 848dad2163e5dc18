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
	// Clients are those of all nodes but the condition's target.
	Clients service `json:"clients"`
	Target  service `json:"target,omitzero"`

	Elections     int `json:"elections"`
	Transfers     int `json:"transfers"`
	LeasesLost    int `json:"leasesLost"`
	LeasesOverdue int `json:"leasesOverdue"`
	// WrongProbes counts, by path, the probes that contradicted the node's clients.
	WrongProbes map[string]int `json:"wrongProbes"`
	// Sick is set for Braid in the conditions with a sick node.
	Sick *examination `json:"sick,omitempty"`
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

// worse lists the measures in which Braid is worse than etcd beyond the tolerance, which README.md explains.
func worse(braid, etcd *result, election time.Duration) (reasons []string) {
	// Raft draws each timeout from [election, 2*election).
	jitter := time.Duration(etcd.Elections) * election
	rounds := int((resolution + jitter) / round)
	check := func(measure string, b, e, tolerance int) {
		if b > e+tolerance {
			reasons = append(reasons, measure)
		}
	}
	// tolerate grants a tolerance only where timing decides the count.
	tolerate := func(e, tolerance int) int {
		if e == 0 && etcd.Elections == 0 {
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
	compare("", braid.Clients, etcd.Clients)
	compare("target ", braid.Target, etcd.Target)
	check("elections", braid.Elections, etcd.Elections, min(etcd.Elections, 1))
	check("leases lost", braid.LeasesLost, etcd.LeasesLost, 0)
	check("leases overdue", braid.LeasesOverdue, etcd.LeasesOverdue, 0)
	for _, path := range healthPaths {
		e := etcd.WrongProbes[path]
		check(path, braid.WrongProbes[path], e, tolerate(e, rounds*(etcd.Clients.Nodes+etcd.Target.Nodes)))
	}
	return reasons
}

type verdict string

const (
	verdictOK    verdict = "ok"
	verdictWorse verdict = "worse"
	verdictError verdict = "error"
	verdictNone  verdict = "not compared"
)

// outcome is one cell's results. A system that did not run is nil.
type outcome struct {
	Cell    string   `json:"cell"`
	Braid   *result  `json:"braid,omitempty"`
	Etcd    *result  `json:"etcd,omitempty"`
	Verdict verdict  `json:"verdict"`
	Reasons []string `json:"reasons,omitempty"`
	// Tolerable is set if Braid is worse, but only in speed or as documented.
	Tolerable bool `json:"tolerable,omitempty"`
}

func judge(c cell, braid, etcd *result) outcome {
	o := outcome{Cell: c.name(), Braid: braid, Etcd: etcd, Verdict: verdictOK}
	switch {
	case braid != nil && braid.Error != "", etcd != nil && etcd.Error != "":
		o.Verdict = verdictError
	case braid == nil || etcd == nil:
		o.Verdict = verdictNone
	default:
		o.Reasons = worse(braid, etcd, c.condition.electionTimeout())
		if c.condition.sick { // replacing the member's leaders takes elections, and nothing can serve its own clients
			o.Reasons = slices.DeleteFunc(o.Reasons, func(measure string) bool { return measure == "elections" || strings.HasPrefix(measure, "target ") })
		}
		o.Reasons = append(o.Reasons, c.condition.unmet(braid)...)
		if len(o.Reasons) > 0 {
			o.Verdict = verdictWorse
			o.Tolerable = !slices.ContainsFunc(o.Reasons, func(measure string) bool { return !c.tolerable(measure) })
		}
	}
	return o
}

// tolerable reports whether being worse in a measure is a matter of speed, or a difference that docs/differences.md has.
func (c cell) tolerable(measure string) bool {
	switch strings.TrimPrefix(measure, "target ") {
	case "pause":
		return true
	case "failed", "elections":
		// With leaders apart, the follower leads a region.
		return c.condition.name == "paused-follower" && c.shape.leaders == "apart"
	}
	return false
}

// summarize describes the cells in which Braid is tolerably worse. The error names the other cells in which it is
// worse, and those that could not be measured.
func summarize(outcomes []outcome) (misses []string, err error) {
	var failures []string
	for _, o := range outcomes {
		text := fmt.Sprintf("%s is worse than etcd (%s)", o.Cell, strings.Join(o.Reasons, ", "))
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
