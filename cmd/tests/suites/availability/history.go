package main

import (
	"cmp"
	"slices"
	"time"
)

const readyz, health, livez = "/readyz", "/health", "/livez"

var healthPaths = []string{readyz, health, livez}

// history is what the client of one node saw. Times count from the start of the load.
type history struct {
	Requests []request
	Probes   []probe
}

type request struct {
	Operation  string
	Start, End time.Duration
	Error      string `json:",omitempty"`
	Skipped    bool   `json:",omitempty"` // not sent, because the node was being restarted
}

type probe struct {
	Path       string
	Start, End time.Duration
	Error      string `json:",omitempty"`
	Paused     bool   `json:",omitempty"` // the process was stopped
}

// since returns the requests and probes that started at or after a time.
func (h history) since(start time.Duration) history {
	return history{
		Requests: slices.DeleteFunc(slices.Clone(h.Requests), func(r request) bool { return r.Start < start }),
		Probes:   slices.DeleteFunc(slices.Clone(h.Probes), func(p probe) bool { return p.Start < start }),
	}
}

// longestPause is the longest time from the start of a request until it, or a later request of the same
// operation, succeeded. Operations are separate so that one region's progress does not hide another's stall.
func (h history) longestPause() (longest time.Duration) {
	var end time.Duration
	for _, r := range h.Requests {
		end = max(end, r.End)
	}
	latestFirst := slices.SortedFunc(slices.Values(h.Requests), func(a, b request) int { return cmp.Compare(b.Start, a.Start) })
	served := map[string]time.Duration{} // by operation, the first success among the requests visited
	for _, r := range latestFirst {
		at := cmp.Or(served[r.Operation], end)
		if r.Error == "" {
			at = min(at, r.End)
		}
		served[r.Operation] = at
		longest = max(longest, at-r.Start)
	}
	return longest
}

// healthMargin is how long before and after a probe the clients' experience must be unchanged for the
// probe to be judged. An endpoint may take that long to notice a change.
const healthMargin = 3 * round

// wrong reports whether a probe contradicts the requests that started around its response.
func (h history) wrong(p probe) bool {
	if p.Path == livez {
		// No condition is cured by a restart, so a running process must not ask for one.
		return p.Error != "" && !p.Paused
	}
	from := p.End - healthMargin
	if p.Error != "" {
		from = min(from, p.Start) // a failure may report trouble at any time while the probe waited
	}
	failed, succeeded := map[string]int{}, map[string]int{}
	slow := false // a request that waited out the trouble does not make an alarm false
	for _, r := range h.Requests {
		switch {
		case r.Start < from || r.Start > p.End+healthMargin:
		case r.Skipped:
			return false
		case r.Error != "":
			failed[r.Operation]++
		default:
			succeeded[r.Operation]++
			slow = slow || r.End-r.Start > healthMargin
		}
	}
	if p.Error != "" {
		return len(failed) == 0 && len(succeeded) > 0 && !slow
	}
	for operation, n := range failed {
		if succeeded[operation] == 0 && n >= int(healthMargin/round) {
			return true
		}
	}
	return false
}
