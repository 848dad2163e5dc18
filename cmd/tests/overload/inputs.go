package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/tests/elections"
	"braid/cmd/tests/proc"
)

// input is a cluster and a load.
type input struct {
	name, about string
	small       bool     // nodes have a CPU quota
	flags       []string // of Braid
	joining     int      // nodes beside the founders
	braidOnly   bool
	load        load
	// baseline, if set, runs first. Its best step is a rate for load to beat.
	baseline *input
	// targets are the measures that Braid is judged by. The others are only shown.
	targets []measure
}

type load func(context.Context, *cluster, *result) error

const (
	keySpace                      = 1_800_000
	floodListKeys, floodListValue = 5000, 4000
	// joinWindow is how long a rate must last to count.
	joinWindow = 10 * time.Second
)

var (
	smallPuts   = puts(floodPrefix, keySpace, smallValue)
	stability   = []measure{unplanned, leasesLost, wrongProbes, wrongDoctor, logLines, recoveryTime}
	fairness    = []measure{bystanderFailures, bystanderP99, floodKept}
	leastRAM    = []string{"--memory-budget-bytes=268435456"}
	threeCopies = []string{"--region-replicas=3"}
)

var inputs = []input{
	{name: "B", about: "three small nodes; 300, 3,000 and 9,000 clients", small: true, load: ramp(300, 3000, 9000),
		targets: append([]measure{goodput, otherErrors, unknownOutcomes, memory}, stability...)},
	{name: "C", about: "three nodes with a budget of 256 MiB; 12,000 clients", flags: leastRAM, load: longer(2, ramp(12_000)), targets: stability},
	{name: "D-large-puts", about: "a bystander beside 192 clients that put 128 KiB", targets: fairness,
		load: beside(192, puts(floodPrefix, 10_000, 128<<10), nil)},
	{name: "D-small-puts", about: "a bystander beside 3,000 clients that put 1 KiB", targets: fairness,
		load: beside(3000, puts(floodPrefix, keySpace, 1<<10), nil)},
	{name: "D-lists", about: "a bystander beside 24 clients that list 20 MB", targets: fairness,
		load: beside(24, lists(floodPrefix, floodListKeys, floodListValue), func(ctx context.Context, f *flood) error {
			f.countBytes(floodListKeys * floodListValue)
			return f.cluster.fill(ctx, floodPrefix, floodListKeys, floodListValue)
		})},
	{name: "D-watchers", about: "a bystander beside 5,000 watchers of what 8 clients put", targets: fairness,
		load: beside(8, smallPuts, func(ctx context.Context, f *flood) error { return f.watch(ctx, f.cluster.clients(5000)) })},
	{name: "E", about: "a client gets 100 KB beside four that list 35 MB over 10 Mbit/s", load: slowReaders, targets: []measure{bystanderFailures, bystanderDelay}},
	{name: "join", about: "six small nodes join three that have 3,000 clients", small: true, flags: threeCopies, joining: 6, braidOnly: true,
		load: join(3000), targets: []measure{growth, unknownOutcomes},
		baseline: &input{name: "single group", small: true, flags: []string{"--single-group"}, load: ramp(3000)}},
}

// measure runs the input on a new cluster, and leaves its logs in dir.
func (in input) measure(ctx context.Context, s system, o options, dir string) *result {
	r := &result{}
	if in.baseline != nil {
		base := in.baseline.measure(ctx, s, o, dir+"-baseline")
		if r.Error, r.Baseline = base.Error, base.peak(); r.Error != "" {
			return r
		}
	}
	c := &cluster{options: o, system: s, dir: dir}
	c.note = func(format string, args ...any) { o.note("%s, %s: %s", in.name, s.name, fmt.Sprintf(format, args...)) }
	if err := errors.Join(c.run(ctx, in, r), c.close()); err != nil {
		r.Error = err.Error()
		c.note("%v", err)
	}
	return r
}

func (c *cluster) run(ctx context.Context, in input, r *result) error {
	if err := c.start(ctx, in); err != nil {
		return err
	}
	c.note("started")
	before, err := elections.Read(c.nodes)
	if err != nil {
		return err
	}
	return errors.Join(in.load(ctx, c, r), c.inspect(before, r))
}

func longer(times time.Duration, l load) load {
	return func(ctx context.Context, c *cluster, r *result) error {
		c.duration *= times
		return l(ctx, c, r)
	}
}

// step grows the flood, lets it warm up, and records its rate while during runs.
func (f *flood) step(ctx context.Context, clients int, r *result, during func() error) error {
	if err := errors.Join(f.grow(ctx, f.cluster.clients(clients)), proc.Wait(ctx, f.cluster.warmUp)); err != nil {
		return err
	}
	rate, err := f.rate(during)
	r.Steps = append(r.Steps, step{f.clients, rate})
	f.cluster.note("%d clients, %.0f per second", f.clients, rate)
	return err
}

// ramp measures small puts from more and more clients, and then the time until latency is normal again.
func ramp(clients ...int) load {
	return func(ctx context.Context, c *cluster, r *result) error {
		conns, err := c.dialEach(c.nodes)
		if err != nil {
			return err
		}
		canary := bystander{conns, []request{smallPuts}}
		normal := normalWithin(canary.run(ctx, idleTime)()[smallPuts.name])
		return c.monitored(ctx, r, func(m *monitor) error {
			f := c.newFlood(smallPuts)
			defer func() { r.Flood = f.finish() }()
			for _, n := range clients {
				m.callDoctor(ctx, c.warmUp)
				if err := f.step(ctx, n, r, func() error { return proc.Wait(ctx, c.duration) }); err != nil {
					return err
				}
			}
			f.stop()
			r.Recovery = new(canary.recovery(ctx, normal).Seconds())
			return ctx.Err()
		})
	}
}

// beside measures a bystander beside a flood. The flood is measured alone before and after, so that a drift cancels out.
func beside(clients int, req request, prepare func(context.Context, *flood) error) load {
	return func(ctx context.Context, c *cluster, r *result) error {
		b, err := c.newBystander(ctx)
		if err != nil {
			return err
		}
		r.Idle = b.run(ctx, idleTime)()
		f := c.newFlood(req)
		defer func() { r.Flood = f.finish() }()
		if prepare != nil {
			if err := prepare(ctx, f); err != nil {
				return err
			}
		}
		if err := errors.Join(f.grow(ctx, c.clients(clients)), proc.Wait(ctx, c.warmUp)); err != nil {
			return err
		}
		alone := func() error { return proc.Wait(ctx, c.duration/3) }
		var finish func() map[string]summary
		before, err1 := f.rate(alone)
		together, err2 := f.rate(func() error { finish = b.run(ctx, c.duration); return ctx.Err() })
		r.Bystander = finish()
		after, err3 := f.rate(alone)
		r.FloodAlone, r.FloodBeside = (before+after)/2, together
		c.note("the flood got %.0f per second alone, %.0f beside the bystander, and %.0f alone again", before, together, after)
		return errors.Join(err1, err2, err3)
	}
}

// slowReaders measures a client beside slow readers of the same node.
func slowReaders(ctx context.Context, c *cluster, r *result) error {
	const readers, listKeys, listValue, largeValue = 4, 3500, 10_000, 100_000
	if err := errors.Join(c.fill(ctx, floodPrefix, listKeys, listValue), c.fill(ctx, bystanderPrefix, 1, largeValue)); err != nil {
		return err
	}
	conns, err := c.dialEach(c.nodes[:1])
	if err != nil {
		return err
	}
	b := bystander{conns, []request{gets(bystanderPrefix, 1, largeValue), puts(bystanderPrefix+"small/", bystanderKeys, smallValue)}}
	r.Idle = b.run(ctx, idleTime)()

	var reading sync.WaitGroup
	var received atomic.Int64
	var slow tally
	readCtx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		reading.Wait()
		r.Flood = slow.summary().failures
	}()
	list := lists(floodPrefix, listKeys, listValue)
	for range c.clients(readers) {
		conn, err := c.dial(c.nodes[0], metered(&received, true))
		if err != nil {
			return err
		}
		reading.Go(func() {
			for proc.Wait(readCtx, retryAfter) == nil {
				began := time.Now()
				if err := list.send(readCtx, conn); readCtx.Err() == nil {
					slow.add(began, err)
				}
			}
		})
	}
	began := time.Now()
	r.Bystander = b.run(ctx, c.duration)()
	if r.SlowBytesPerSecond = float64(received.Load()) / time.Since(began).Seconds(); received.Load() < 1<<20 {
		return fmt.Errorf("the slow readers got only %d bytes", received.Load())
	}
	return ctx.Err()
}

// join adds the spare nodes under load, and samples the rate every second.
func join(clients int) load {
	return func(ctx context.Context, c *cluster, r *result) error {
		conn, err := c.dial(c.nodes[0])
		if err != nil {
			return err
		}
		return c.monitored(ctx, r, func(m *monitor) error {
			f := c.newFlood(smallPuts)
			defer func() { r.Flood = f.finish() }()
			m.callDoctor(ctx, c.warmUp)
			if err := f.step(ctx, clients, r, func() error { return proc.Wait(ctx, c.duration) }); err != nil {
				return err
			}
			r.Join = &joinReport{}
			m.callDoctor(ctx, c.joinTime-joinWindow)
			began := time.Now()
			joinCtx, cancel := context.WithCancel(ctx)
			var joining sync.WaitGroup
			defer joining.Wait()
			defer cancel()
			joining.Go(func() {
				for len(c.spare) > 0 {
					n, err := c.join(joinCtx, pb.NewClusterClient(conn))
					if err == nil {
						err = f.share(n)
					}
					if err != nil {
						r.Join.Stopped = err.Error()
						return
					}
					r.Join.Ready = append(r.Join.Ready, time.Since(began).Seconds())
					c.note("%s is ready", n.Name)
				}
			})
			for second := time.Second; second <= c.joinTime; second += time.Second {
				rate, err := f.rate(func() error { return proc.Wait(ctx, time.Until(began.Add(second))) })
				if err != nil {
					return err
				}
				if r.Join.PerSecond = append(r.Join.PerSecond, rate); second%joinWindow == 0 {
					c.note("%.0f per second after %s", r.Join.rateAt(len(r.Join.PerSecond)), second)
				}
			}
			return nil
		})
	}
}
