package statuspage

import (
	"math"
	"time"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/diagnose/latency"
	"braid/cmd/internal/server/diagnose/survey"
)

// requests are the cluster's key-value requests over time. Each series has a value for each period, newest first.
type requests struct {
	Nodes  int       `json:"nodes"` // that contributed
	Reads  latencies `json:"reads"`
	Writes latencies `json:"writes"`
	// Per second.
	Failed   []float64 `json:"failed"`
	Rejected []float64 `json:"rejected"`
}

// latencies are in microseconds, and zero for a period without a successful request.
type latencies struct {
	Median []int64 `json:"median"`
	P99    []int64 `json:"p99"`
}

func (l *latencies) add(h *latency.Histogram) {
	micros := func(q float64) int64 { return int64(math.Ceil(float64(h.Quantile(q)) / float64(time.Microsecond))) }
	l.Median, l.P99 = append(l.Median, micros(0.5)), append(l.P99, micros(0.99))
}

func sumRequests(histories []*doctorpb.History) (sum requests) {
	sum.Nodes = len(histories)
	periods := 0
	for _, h := range histories {
		periods = max(periods, len(h.Requests.GetPeriods()))
	}
	for age := range periods {
		var reads, writes latency.Histogram
		var failed, rejected float64
		for _, h := range histories {
			if list := h.Requests.GetPeriods(); age < len(list) {
				reads.Add(list[age].Reads)
				writes.Add(list[age].Writes)
				failed, rejected = failed+float64(list[age].Failed), rejected+float64(list[age].Rejected)
			}
		}
		sum.Reads.add(&reads)
		sum.Writes.add(&writes)
		sum.Failed, sum.Rejected = append(sum.Failed, failed/survey.Period.Seconds()), append(sum.Rejected, rejected/survey.Period.Seconds())
	}
	return sum
}
