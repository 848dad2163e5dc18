package early

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// beatLoad is a workload of writes, each of which waits for the next round.
type beatLoad struct {
	rate    float64 // random arrivals per second
	clients int     // that send a write soon after the response to their last
	busy    float64
	remote  bool // some regions are led elsewhere
}

type beatResult struct {
	rounds, writes int
	slowest        time.Duration
	spaced         bool // at the end
}

// run plays five seconds in steps of 50 µs, with rounds of 2 ms.
func (l beatLoad) run(seed uint64) (r beatResult) {
	const step, round, total = 50 * time.Microsecond, 2 * time.Millisecond, 5 * time.Second
	type write struct {
		at     time.Duration
		client bool
	}
	var (
		b               Beat
		rng             = rand.New(rand.NewPCG(seed, 0))
		waiting, flying []write
		endsAt          time.Duration
		returns         = make([]time.Duration, l.clients)
	)
	for now := step; now < total; now += step {
		before := len(waiting)
		if rng.Float64() < l.rate*step.Seconds() {
			waiting = append(waiting, write{at: now})
		}
		returns = slices.DeleteFunc(returns, func(at time.Duration) bool {
			if at <= now {
				waiting = append(waiting, write{at: now, client: true})
			}
			return at <= now
		})
		b.Arrived(len(waiting)-before, now)
		if l.remote {
			b.RemoteReport(now)
		}
		if now < endsAt {
			continue
		}
		if len(flying) > 0 {
			b.EndRound(now)
		}
		for _, w := range flying {
			r.writes++
			r.slowest = max(r.slowest, now-w.at)
			if w.client {
				returns = append(returns, now+time.Duration(1+rng.IntN(30))*step)
			}
		}
		flying = nil
		if !b.Advance(now) && len(waiting) > 0 {
			b.BeginRound(now, l.busy)
			flying, waiting, endsAt = waiting, nil, now+round
			r.rounds++
		}
	}
	r.spaced = b.Spaced(total)
	return r
}

func TestBeatSavesRoundsWhileWritesKeepArriving(t *testing.T) {
	for seed := range uint64(3) {
		for _, rate := range []float64{600, 1200, 3000} {
			free, spaced := beatLoad{rate: rate}.run(seed), beatLoad{rate: rate, busy: 1}.run(seed)
			if !spaced.spaced || free.spaced || spaced.rounds > free.rounds/2 || spaced.slowest > beatMax+3*time.Millisecond {
				t.Errorf("seed %d, %v writes/s: %+v with the beat, %+v without", seed, rate, spaced, free)
			}
		}
	}
}

func TestBeatDoesNotSlowClientsThatWaitForTheirResponses(t *testing.T) {
	for seed := range uint64(3) {
		for _, clients := range []int{1, 2, 4, 16, 64} {
			free, spaced := beatLoad{clients: clients}.run(seed), beatLoad{clients: clients, busy: 1}.run(seed)
			if spaced.writes < free.writes*97/100 || clients == 1 && spaced != free {
				t.Errorf("seed %d, %d clients: %+v with the beat, %+v without", seed, clients, spaced, free)
			}
		}
	}
}

func TestNoBeatWithRemoteLeaders(t *testing.T) {
	free, remote := beatLoad{rate: 1200}.run(1), beatLoad{rate: 1200, busy: 1, remote: true}.run(1)
	if remote != free {
		t.Errorf("%+v while CPU is short, %+v otherwise", remote, free)
	}
}

func TestBeatFollowsTheShortageOfCPU(t *testing.T) {
	for _, c := range []struct {
		busy float64
		want time.Duration
	}{{0, 0}, {beatFromBusy, 0}, {(beatFromBusy + beatFullBusy) / 2, beatMax / 2}, {beatFullBusy, beatMax}, {5, beatMax}} {
		var b Beat
		b.BeginRound(time.Second, c.busy)
		b.Arrived(1, time.Second)
		if got := b.EndRound(time.Second).Round(time.Microsecond); got != c.want {
			t.Errorf("busy %v: rests for %v, want %v", c.busy, got, c.want)
		}
	}
}
