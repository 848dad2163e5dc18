package latency

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// Timing describes the requests of one operation. Its times cover those that succeeded, and are 0 if none did.
type Timing struct {
	Operation Operation `json:"operation"`
	Succeeded int       `json:"succeeded"`
	Failed    int       `json:"failed,omitempty"`
	Error     string    `json:"first_error,omitempty"`
	P50       float64   `json:"p50_ms"`
	P99       float64   `json:"p99_ms"`
	Mean      float64   `json:"mean_ms"`
	// The ratios to etcd are 0 if either side has no result.
	P50Ratio float64 `json:"p50_to_etcd,omitempty"`
	P99Ratio float64 `json:"p99_to_etcd,omitempty"`
}

// recorder keeps the requests that begin in the measured time. Any goroutine may call its methods.
type recorder struct {
	mu          sync.Mutex
	from, until time.Time // zero: not begun, and no end
	samples     []sample
}

type sample struct {
	op   Operation
	took time.Duration
	err  error
}

func (r *recorder) measureFrom(t time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.from = t
}

func (r *recorder) measureUntil(t time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.until = t
}

func (r *recorder) add(op Operation, began, ended time.Time, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.from.IsZero() || began.Before(r.from) || !r.until.IsZero() && began.After(r.until) {
		return
	}
	r.samples = append(r.samples, sample{op, ended.Sub(began), err})
}

func (r *recorder) timings() (all []Timing) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, op := range operations {
		t := Timing{Operation: op}
		var times []float64
		var sum float64
		for _, s := range r.samples {
			switch {
			case s.op != op:
			case s.err != nil:
				t.Failed++
				t.Error = cmp.Or(t.Error, s.err.Error())
			default:
				ms := float64(s.took) / float64(time.Millisecond)
				times = append(times, ms)
				sum += ms
			}
		}
		t.Succeeded = len(times)
		if t.Succeeded > 0 {
			slices.Sort(times)
			t.P50, t.P99, t.Mean = percentile(times, 50), percentile(times, 99), sum/float64(len(times))
		}
		if t.Succeeded+t.Failed > 0 {
			all = append(all, t)
		}
	}
	return all
}

// percentile is by the nearest rank.
func percentile(sorted []float64, percent int) float64 {
	return sorted[(len(sorted)*percent+99)/100-1]
}
