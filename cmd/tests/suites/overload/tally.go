package main

import (
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

var refusal = rpctypes.ErrTooManyRequests.Error()

// Failures counts errors by their text.
type Failures struct {
	Errors map[string]int `json:"errors,omitempty"`
	// Unknown has the errors after which a write may or may not have happened. They are not in Errors.
	Unknown map[string]int `json:"unknown_outcomes,omitempty"`
}

func (f *Failures) add(err error, write bool) {
	s, texts := status.Convert(err), &f.Errors
	// Both stores send most refusals with the code Unknown.
	if write && s.Message() != refusal && slices.Contains([]codes.Code{codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.Unknown, codes.Internal}, s.Code()) {
		texts = &f.Unknown
	}
	if *texts == nil {
		*texts = map[string]int{}
	}
	const textsMax = 20
	text := s.Message()
	if len(*texts) >= textsMax && (*texts)[text] == 0 && text != refusal {
		text = "other errors"
	}
	(*texts)[text]++
}

func (f Failures) count() int { return sum(f.Errors) + sum(f.Unknown) }

func sum(counts map[string]int) (total int) {
	for _, n := range counts {
		total += n
	}
	return total
}

// tally collects the outcomes of one kind of request from any goroutine.
type tally struct {
	write bool

	mu        sync.Mutex
	latencies []time.Duration
	failed    Failures
}

// add records a failed request's time too, so that failing cannot improve a latency.
func (t *tally) add(began time.Time, err error) {
	took := time.Since(began)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.latencies = append(t.latencies, took)
	if err != nil {
		t.failed.add(err, t.write)
	}
}

// summary has times in seconds.
type summary struct {
	Requests int     `json:"requests"`
	P50      float64 `json:"p50"`
	P99      float64 `json:"p99"`
	Max      float64 `json:"max"`
	Failures
}

func (t *tally) summary() summary {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := summary{Requests: len(t.latencies), Failures: Failures{maps.Clone(t.failed.Errors), maps.Clone(t.failed.Unknown)}}
	if s.Requests > 0 {
		slices.Sort(t.latencies)
		at := func(share float64) float64 { return t.latencies[int(math.Ceil(share*float64(s.Requests)))-1].Seconds() }
		s.P50, s.P99, s.Max = at(0.5), at(0.99), at(1)
	}
	return s
}
