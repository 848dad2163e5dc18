package main

import "slices"

// result is what one system did under one input. Times are in seconds, and an input leaves out what it does not measure.
type result struct {
	Error string `json:"error,omitempty"` // why the measurement is incomplete

	Steps    []step      `json:"steps,omitempty"`
	Baseline float64     `json:"baseline_per_second,omitempty"`
	Join     *joinReport `json:"join,omitempty"`
	Flood    Failures    `json:"flood"`
	Recovery *float64    `json:"recovery,omitempty"`
	// DatabaseBytes are the sizes that the members have reported, at intervals.
	DatabaseBytes []int64 `json:"database_bytes,omitempty"`

	Idle               map[string]summary `json:"bystander_idle,omitempty"` // by kind of request
	Bystander          map[string]summary `json:"bystander,omitempty"`
	FloodAlone         float64            `json:"flood_alone_per_second,omitempty"`
	FloodBeside        float64            `json:"flood_beside_per_second,omitempty"`
	SlowBytesPerSecond float64            `json:"slow_bytes_per_second,omitempty"`

	Leases     int                `json:"leases,omitempty"`
	LeasesLost int                `json:"leases_lost"`
	RenewalGap float64            `json:"renewal_gap,omitempty"` // the longest wait of a lease for its next renewal
	Probes     map[string]summary `json:"probes,omitempty"`      // by path
	Doctor     []diagnosis        `json:"doctor,omitempty"`

	Elections int          `json:"elections"`
	Transfers int          `json:"transfers"`
	Nodes     []nodeReport `json:"nodes"`
}

type step struct {
	Clients   int     `json:"clients"`
	PerSecond float64 `json:"per_second"`
}

func (r *result) peak() (rate float64) {
	for _, s := range r.Steps {
		rate = max(rate, s.PerSecond)
	}
	return rate
}

// databaseMiB is a mean, because the sizes are samples of a sawtooth.
func (r *result) databaseMiB() (mean float64) {
	for _, bytes := range r.DatabaseBytes {
		mean += float64(bytes) / (1 << 20) / float64(len(r.DatabaseBytes))
	}
	return mean
}

// stalled reports whether the cluster served nothing during a step, or did not return to normal after the load.
func (r *result) stalled() bool {
	return slices.ContainsFunc(r.Steps, func(s step) bool { return s.PerSecond == 0 }) || r.Recovery != nil && *r.Recovery >= recoveryMax.Seconds()
}

type nodeReport struct {
	Name       string         `json:"name"`
	PeakRSS    int64          `json:"peak_rss_bytes"`
	Budget     int64          `json:"budget_bytes,omitempty"`
	LogLines   int            `json:"log_lines"`
	DebugLines int            `json:"debug_lines"`
	Messages   map[string]int `json:"messages"` // of LogLines
}

// joinReport counts time from the first attempt to add a member.
type joinReport struct {
	PerSecond []float64 `json:"per_second"`        // in each second
	Ready     []float64 `json:"ready"`             // when each new node was
	Stopped   string    `json:"stopped,omitempty"` // why the others were not
}

// rateAt is the mean rate in the joinWindow that ends at second.
func (j *joinReport) rateAt(second int) (rate float64) {
	window := int(joinWindow.Seconds())
	for _, r := range j.PerSecond[max(second-window, 0):second] {
		rate += r / float64(window)
	}
	return rate
}
