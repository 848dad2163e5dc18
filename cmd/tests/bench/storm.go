package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
)

// storm is what leases do that end together.
type storm struct {
	late         time.Duration // from the last lease's deadline to the last key's end
	quiet, storm putTimes      // writers in the five seconds before the first deadline, and until the last key's end
}

// putTimes is how writers fared for a while.
type putTimes struct {
	perSecond float64
	failed    int // requests answered by an error, each tried again after a moment
	p50, p99  time.Duration
}

func (s storm) String() string {
	return fmt.Sprintf("last key %s after its time; before: %s; during: %s", s.late.Round(10*time.Millisecond), s.quiet, s.storm)
}

func (p putTimes) String() string {
	return fmt.Sprintf("%.0f puts/s, %d failed, p50 %s, p99 %s", p.perSecond, p.failed, p.p50.Round(10*time.Microsecond), p.p99.Round(10*time.Microsecond))
}

func compareStorms(ctx context.Context, o options, programs []program) (string, error) {
	samples, err := inTurn(ctx, o, programs, endTogether)
	if err != nil {
		return "", err
	}
	var out strings.Builder
	fmt.Fprintf(&out, "%d nodes, %d leases with a key each that are due within a second, %d clients that put all the time, %d rounds in turn; medians, and the least and most of the rounds.\n\n",
		o.nodes, o.leases, o.clients, o.rounds)
	out.WriteString("| | last key gone after its time | puts/s before | during | puts failed then | p50 before | during | p99 before | during |\n|---|---|---|---|---|---|---|---|---|\n")
	for _, p := range programs {
		cell := func(format string, of func(storm) float64) string { return cellOf(samples[p.name], format, of) }
		fmt.Fprintf(&out, "| %s | %s s | %s | %s | %s | %s ms | %s ms | %s ms | %s ms |\n", p.name,
			cell("%.1f", func(s storm) float64 { return s.late.Seconds() }),
			cell("%.0f", func(s storm) float64 { return s.quiet.perSecond }), cell("%.0f", func(s storm) float64 { return s.storm.perSecond }),
			cell("%.0f", func(s storm) float64 { return float64(s.storm.failed) }),
			cell("%.1f", func(s storm) float64 { return ms(s.quiet.p50) }), cell("%.1f", func(s storm) float64 { return ms(s.storm.p50) }),
			cell("%.0f", func(s storm) float64 { return ms(s.quiet.p99) }), cell("%.0f", func(s storm) float64 { return ms(s.storm.p99) }))
	}
	return out.String(), nil
}

// endTogether runs one storm on a fresh cluster. To grant takes longer than a lease may live: each is granted
// for as long as is missing to the same moment, a millisecond for each lease after the first grant.
func endTogether(ctx context.Context, o options, p program) (s storm, err error) {
	cluster, stop, err := startCluster(ctx, o, p, o.nodes)
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, stop()) }()
	conns, closeAll, err := dial(cluster, o.conns)
	if err != nil {
		return s, err
	}
	defer closeAll()
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	due := time.Now().Add(20*time.Second + time.Duration(o.leases)*time.Millisecond)
	last := due.Add(time.Second)
	if _, err := grantAll(ctx, conns, o.leases, func() int64 { return int64(time.Until(due)/time.Second) + 1 }, true); err != nil {
		return s, err
	}
	if left := time.Until(due); left < 8*time.Second {
		return s, fmt.Errorf("granting took so long that only %s are left until all leases are due", left)
	}

	type put struct {
		from, to time.Time
		failed   bool
	}
	puts := make([][]put, o.clients)
	writing, endWriting := context.WithCancel(ctx)
	defer endWriting()
	value := strings.Repeat("v", o.valueBytes)
	for i := range o.clients {
		wg.Go(func() {
			for n := i; writing.Err() == nil; n += o.clients {
				from := time.Now()
				_, err := conns[i%len(conns)].Put(writing, key(n%o.keys), value)
				if writing.Err() != nil {
					return
				}
				puts[i] = append(puts[i], put{from, time.Now(), err != nil})
				if err != nil && proc.Wait(writing, 10*time.Millisecond) != nil { // "too many requests", for one
					return
				}
			}
		})
	}
	gone := 0
	for r := range conns[0].Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithFilterPut()) {
		if err := r.Err(); err != nil {
			return s, err
		}
		if gone += len(r.Events); gone >= o.leases {
			break
		}
	}
	end := time.Now()
	endWriting()
	wg.Wait()
	if gone < o.leases {
		return s, errors.Join(fmt.Errorf("the watch ended after %d of %d keys", gone, o.leases), ctx.Err())
	}
	between := func(from, to time.Time) putTimes {
		var took []time.Duration
		failed := 0
		for _, p := range slices.Concat(puts...) {
			switch {
			case p.from.Before(from) || p.to.After(to):
			case p.failed:
				failed++
			default:
				took = append(took, p.to.Sub(p.from))
			}
		}
		if len(took) == 0 {
			return putTimes{failed: failed}
		}
		slices.Sort(took)
		return putTimes{float64(len(took)) / to.Sub(from).Seconds(), failed, took[len(took)/2], took[len(took)*99/100]}
	}
	s.late = end.Sub(last)
	s.quiet, s.storm = between(due.Add(-7*time.Second), due.Add(-2*time.Second)), between(due, end)
	return s, nil
}
