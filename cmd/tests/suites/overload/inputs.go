package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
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
	logLevel    string   // of Braid; by default debug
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
	keySpace = 1_800_000
	// joinWindow is how long a rate must last to count.
	joinWindow = 10 * time.Second
)

var (
	smallPuts   = Traffic{Keys: keySpace, ValueBytes: smallValue}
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
		load: beside(192, Traffic{Keys: 10_000, ValueBytes: 128 << 10}, 0)},
	{name: "D-small-puts", about: "a bystander beside 3,000 clients that put 1 KiB", targets: fairness,
		load: beside(3000, Traffic{Keys: keySpace, ValueBytes: 1 << 10}, 0)},
	{name: "D-lists", about: "a bystander beside 24 clients that list 20 MB", targets: fairness,
		load: beside(24, Traffic{Lists: true, Keys: 5000, ValueBytes: 4000}, 0)},
	{name: "D-watchers", about: "a bystander beside 5,000 watchers of what 8 clients put", targets: fairness,
		load: beside(8, smallPuts, 5000)},
	{name: "E", about: "a client gets 100 KB beside four that list 35 MB over 10 Mbit/s", load: slowReaders, targets: []measure{bystanderFailures, bystanderDelay}},
	{name: "sustained", about: "three small nodes; 300 clients overwrite 20 MB, beside compactions", small: true,
		load: longer(8, sustained(300, Traffic{Keys: 5000, ValueBytes: 4000})), targets: []measure{otherErrors, unknownOutcomes}},
	{name: "join", about: "six small nodes join three that have 3,000 clients", small: true, flags: threeCopies, joining: 6, braidOnly: true,
		load: join(3000), targets: []measure{growth, unknownOutcomes, leasesLost},
		baseline: &input{name: "join's single group", small: true, flags: []string{"--single-group"}, load: ramp(3000)}},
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

// ramp measures small puts from more and more clients, and then the time until latency is normal again.
func ramp(clients ...int) load {
	return func(ctx context.Context, c *cluster, r *result) error {
		conns, err := c.dialEach(c.nodes)
		if err != nil {
			return err
		}
		put := smallPuts.request()
		canary := bystander{conns, []request{put}}
		normal := normalWithin(canary.run(ctx, idleTime)()[put.name])
		return c.monitored(ctx, r, func(m *monitor) error {
			return c.flooded(ctx, smallPuts, r, func(f *flood) error {
				for _, n := range clients {
					m.callDoctor(ctx, c.warmUp+c.duration/3)
					if err := f.step(ctx, n, r, waiting(ctx, c.duration)); err != nil {
						return err
					}
				}
				err := f.stop()
				r.Recovery = new(canary.recovery(ctx, normal).Seconds())
				return errors.Join(err, ctx.Err())
			})
		})
	}
}

// beside measures a bystander beside a flood. The flood is measured alone before and after, so that a drift cancels out.
func beside(clients int, t Traffic, watchers int) load {
	return func(ctx context.Context, c *cluster, r *result) error {
		b, err := c.newBystander(ctx)
		if err != nil {
			return err
		}
		r.Idle = b.run(ctx, idleTime)()
		if t.Lists {
			if err := c.fill(ctx, floodPrefix, t.Keys, t.ValueBytes); err != nil {
				return err
			}
		}
		return c.flooded(ctx, t, r, func(f *flood) error {
			if watchers > 0 {
				if err := f.watch(c.clients(watchers)); err != nil {
					return err
				}
			}
			if err := f.warmUp(ctx, c.clients(clients)); err != nil {
				return err
			}
			var finish func() map[string]summary
			before, err1 := f.rate(waiting(ctx, c.duration/3))
			together, err2 := f.rate(func() error { finish = b.run(ctx, c.duration); return ctx.Err() })
			r.Bystander = finish()
			after, err3 := f.rate(waiting(ctx, c.duration/3))
			r.FloodAlone, r.FloodBeside = (before+after)/2, together
			c.note("the flood got %.1f per second alone, %.1f beside the bystander, and %.1f alone again", before, together, after)
			return cmp.Or(err1, err2, err3)
		})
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
		r.Flood = slow.summary().Failures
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

// join measures three nodes, and then adds the spare ones under the same load.
func join(clients int) load {
	return func(ctx context.Context, c *cluster, r *result) error {
		return c.monitored(ctx, r, func(m *monitor) error {
			return c.flooded(ctx, smallPuts, r, func(f *flood) error {
				m.callDoctor(ctx, c.warmUp+c.duration/3)
				if err := f.step(ctx, clients, r, waiting(ctx, c.duration)); err != nil {
					return err
				}
				m.callDoctor(ctx, c.joinTime-joinWindow)
				r.Join = &joinReport{}
				return c.grow(ctx, f, r.Join)
			})
		})
	}
}

// grow adds the spare nodes, and samples the flood every second until joinTime is over.
func (c *cluster) grow(ctx context.Context, f *flood, j *joinReport) error {
	conn, err := dial(c.root, c.nodes[0].Endpoint())
	if err != nil {
		return err
	}
	defer conn.Close()
	last, err := f.sample()
	if err != nil {
		return err
	}
	began := time.Now()
	var joining sync.WaitGroup
	defer joining.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	joining.Go(func() {
		for len(c.spare) > 0 {
			n, err := c.join(ctx, pb.NewClusterClient(conn))
			if err == nil {
				err = f.share(n)
			}
			if err != nil {
				j.Stopped, _, _ = strings.Cut(err.Error(), ":\n") // without the log
				return
			}
			j.Ready = append(j.Ready, time.Since(began).Seconds())
			c.note("%s is ready", n.Name)
		}
	})
	for second := time.Second; second <= c.joinTime; second += time.Second {
		if err := proc.Wait(ctx, time.Until(began.Add(second))); err != nil {
			return err
		}
		now, err := f.sample()
		if err != nil {
			return err
		}
		if j.PerSecond, last = append(j.PerSecond, now.Served-last.Served), now; second%joinWindow == 0 {
			c.note("%.0f per second after %s", j.rateAt(len(j.PerSecond)), second)
		}
	}
	return nil
}
