package limit

import (
	"math/rand/v2"
	"testing"
	"time"
)

// TestRateIsSharedByDemand gives each node a steady demand, which moves to other nodes twice.
func TestRateIsSharedByDemand(t *testing.T) {
	const step, phase, settle = 5 * time.Millisecond, 20 * time.Second, 5 * time.Second
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 2))
		rate, nodes := 200+r.Float64()*2000, make([]bucket, 1+r.IntN(7))
		var now time.Duration
		var total, served float64
		for range 3 {
			wants, due, wanted, steady := make([]float64, len(nodes)), make([]float64, len(nodes)), 0.0, 0.0
			for i := range wants {
				wants[i] = []float64{0, rate / 50, rate / 4, 3 * rate}[r.IntN(4)]
				wanted += wants[i]
			}
			for began := now; now-began < phase; now += step {
				if now%interval == 0 {
					sum := 0.0
					for i := range nodes {
						sum += nodes[i].report(now, interval, rate, total, float64(len(nodes)))
					}
					total = sum
				}
				for i := range nodes {
					b := &nodes[i]
					for due[i] = min(due[i]+wants[i]*step.Seconds(), 100); due[i] >= 1 && b.take(now, 1) == 0; due[i]-- {
						if served++; now-began >= settle {
							steady++
						}
					}
					b.waiting = int64(due[i])
				}
				if most := rate*(now.Seconds()+1) + float64(len(nodes)); served > most {
					t.Fatalf("seed %d: %.0f served after %v, want at most %.0f", seed, served, now, most)
				}
			}
			if got := steady / (phase - settle).Seconds(); got < 0.89*min(wanted, rate) {
				t.Fatalf("seed %d: %.0f/s of %.0f/s, for the demands %.0f", seed, got, rate, wants)
			}
		}
	}
}

func TestALargeRequestPassesAndIsPaidFor(t *testing.T) {
	b := bucket{rate: 10, tokens: 10}
	if b.take(0, 50) != 0 || b.take(3900*time.Millisecond, 1) == 0 || b.take(4100*time.Millisecond, 1) != 0 {
		t.Errorf("50 units at 10 a second, with 10 saved, must delay the next request by 4 s: %+v", b)
	}
}
