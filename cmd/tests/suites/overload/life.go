package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/tests/dataset"
	"braid/cmd/tests/proc"
)

const (
	operatedCores = 0.25
	// operatedRegions give each of six nodes eight replicas.
	operatedRegions = 16
	// operationTimeout only detects a hang.
	operationTimeout = 20 * time.Minute
	// quietCores is the CPU use below which a node without clients has no background work.
	quietCores = 0.05
)

// data is the content of an operated cluster.
type data struct {
	dataset.Set
	keys int64
}

// operatedData takes about 70 MiB on disk each.
var operatedData = []data{{dataset.Files, 1_000_000}, {dataset.Objects, 100_000}}

func (d data) key(i int64) string { return string(d.AppendName([]byte(d.VolumePrefix+"0/"), i)) }

func (d data) value(i int64, seed uint64) string { return string(d.AppendValue(nil, i, seed)) }

// lifePlan is what -operations measures.
type lifePlan struct {
	sets, clients string
	rate          int

	data       []data
	operations []operation
	loads      []bool // whether there are clients
}

func (p *lifePlan) registerFlags() {
	flag.StringVar(&p.sets, "sets", "files,objects", "data sets of -operations; -scale multiplies their size")
	flag.StringVar(&p.clients, "clients", "both", "run -operations with clients, without them, or both")
	flag.IntVar(&p.rate, "rate", 25, "puts per second of the clients of -operations, and as many gets")
}

// choose interprets the flags.
func (p *lifePlan) choose(matching *regexp.Regexp) error {
	for name := range strings.SplitSeq(p.sets, ",") {
		i := slices.IndexFunc(operatedData, func(d data) bool { return d.Name == name })
		if i < 0 {
			return fmt.Errorf("-sets has files and objects, but not %q", name)
		}
		p.data = append(p.data, operatedData[i])
	}
	p.operations = slices.DeleteFunc(slices.Clone(operations), func(op operation) bool { return !matching.MatchString(op.name) })
	p.loads = map[string][]bool{"with": {true}, "without": {false}, "both": {true, false}}[p.clients]
	switch {
	case len(p.operations) == 0:
		return fmt.Errorf("no operation matches %q; -list shows them", matching)
	case p.loads == nil:
		return fmt.Errorf("-clients must be with, without or both, not %q", p.clients)
	case p.rate < 1:
		return errors.New("-rate must be at least 1")
	}
	return nil
}

// measure runs one cluster at a time. After an error it goes on with the next, and returns all finished measurements.
func (p *lifePlan) measure(ctx context.Context, systems []system, o options, dir string) (impacts []impact, errs error) {
	for _, d := range p.data {
		d.keys = max(int64(float64(d.keys)*o.scale), operatedRegions)
		for _, loaded := range p.loads {
			for _, s := range systems {
				if s.name == etcd && !loaded || ctx.Err() != nil {
					continue
				}
				name := d.Name + "-" + s.name
				l := &life{data: d, rate: p.rate}
				if !loaded {
					name, l.rate = name+"-idle", 0
				}
				l.cluster = &cluster{options: o, system: s, dir: filepath.Join(dir, name)}
				l.note = func(format string, args ...any) { o.note("%s: %s", name, fmt.Sprintf(format, args...)) }
				if err := errors.Join(l.run(ctx, p.operations), l.close()); err != nil {
					l.note("%v", err)
					errs = errors.Join(errs, fmt.Errorf("%s: %w", name, err))
				}
				impacts = append(impacts, l.impacts...)
			}
		}
	}
	return impacts, errors.Join(errs, ctx.Err())
}

// life is one cluster that goes through operations. Its nodes have their quotas only during measurements.
type life struct {
	*cluster
	data    data
	rate    int // zero without clients
	admin   *clientv3.Client
	impacts []impact
	calm    []float64 // the p99 of each window before an operation
}

func (l *life) run(ctx context.Context, ops []operation) error {
	var splits []string
	for region := int64(1); region < operatedRegions; region++ {
		splits = append(splits, l.data.key(region*l.data.keys/operatedRegions))
	}
	flags := slices.Concat(threeCopies, []string{"--region-split-bytes=16777216", "--region-split-keys=" + strings.Join(splits, ",")})
	if err := l.start(ctx, input{small: true, flags: flags, logLevel: "info", joining: grownNodes + 1 - founders}); err != nil {
		return err
	}
	var err error
	l.admin, err = l.newClient(l.nodes[:founders-1]...)
	if err != nil {
		return err
	}
	defer l.admin.Close()
	if err := errors.Join(l.quotas.Enforce(false), l.writeAll(ctx, 0)); err != nil {
		return err
	}
	for _, op := range ops {
		if op.braidOnly && l.system.name == etcd {
			continue
		}
		if err := l.measure(ctx, op); err != nil {
			return fmt.Errorf("%s: %w", op.name, err)
		}
	}
	return nil
}

// writeAll writes a version of every key.
func (l *life) writeAll(ctx context.Context, seed uint64) error {
	const batch = 100
	writers, ctx := errgroup.WithContext(ctx)
	writers.SetLimit(8)
	for first := int64(0); first < l.data.keys && ctx.Err() == nil; first += batch {
		writers.Go(func() error {
			var puts []clientv3.Op
			for i := first; i < min(first+batch, l.data.keys); i++ {
				puts = append(puts, clientv3.OpPut(l.data.key(i), l.data.value(i, dataset.Mix(seed<<32+uint64(i)))))
			}
			return l.commit(ctx, puts...)
		})
	}
	return writers.Wait()
}

// commit repeats a transaction that is not measured until it succeeds.
func (l *life) commit(ctx context.Context, ops ...clientv3.Op) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	return insist(ctx, func() error {
		_, err := l.admin.Txn(ctx).Then(ops...).Commit()
		return err
	})
}

func (l *life) measure(ctx context.Context, op operation) error {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	if op.prepare != nil {
		if err := op.prepare(l, ctx); err != nil {
			return err
		}
	}
	if err := errors.Join(l.awaitQuiet(ctx), l.quotas.Enforce(true)); err != nil {
		return err
	}
	m := impact{Operation: op.name, Data: l.data.Name, System: l.system.name, Clients: l.rate > 0, Repair: op.repair}
	var err error
	if m.Clients {
		err = l.measureLoaded(ctx, op, &m)
	} else {
		m.Seconds, err = l.time(ctx, op, window)
		err = errors.Join(err, l.quotas.Enforce(false))
	}
	if err != nil {
		return err
	}
	l.impacts = append(l.impacts, m)
	for i := range l.impacts {
		l.impacts[i].Before = middle(l.calm)
	}
	l.note("%s took %.1f s; CPU %.0f%% before; p99 %.0f ms before, and then %.0f ms; failures: %v", op.name, m.Seconds, 100*m.LoadShare,
		1000*middle(l.calm), scaled(m.Windows, 1000), m.Failures)
	return nil
}

// measureLoaded takes three windows before the first operation and one before each other one. The median of them all
// counts as the p99 before each.
func (l *life) measureLoaded(ctx context.Context, op operation, m *impact) error {
	calmFor := window
	if len(l.calm) == 0 {
		calmFor = 3 * window
	}
	var began, ended time.Time
	load, err := l.underLoad(ctx, func() (err error) {
		if err := proc.Wait(ctx, time.Second); err != nil { // for the connections and caches
			return err
		}
		cores, err := l.busiest(ctx, calmFor)
		if err != nil {
			return err
		}
		m.LoadShare, began = cores/l.cores, time.Now()
		m.Seconds, err = l.time(ctx, op, 2*window)
		ended = time.Now()
		return errors.Join(err, proc.Wait(ctx, window-ended.Sub(began)%window)) // completes the last window
	})
	if err != nil {
		return err
	}
	l.calm = append(l.calm, windowP99s(load.latencies, began.Add(-calmFor), began)...)
	m.Windows, m.Failures = windowP99s(load.latencies, began, ended), load.failed
	return nil
}

// time returns the mean duration of an operation in seconds. If it can, it repeats the operation for atLeast.
func (l *life) time(ctx context.Context, op operation, atLeast time.Duration) (float64, error) {
	for began, runs := time.Now(), 1.0; ; runs++ {
		if err := op.run(l, ctx); err != nil {
			return 0, err
		}
		if took := time.Since(began); !op.repeatable || took >= atLeast {
			return took.Seconds() / runs, nil
		}
	}
}

// busiest returns the cores that the busiest running node uses over a period.
func (l *life) busiest(ctx context.Context, period time.Duration) (float64, error) {
	used := map[*proc.Node]time.Duration{}
	sample := func() (errs error) {
		for _, n := range l.serving() {
			if n.Running() {
				total, err := n.CPU()
				used[n], errs = total-used[n], errors.Join(errs, err)
			}
		}
		return errs
	}
	if err := errors.Join(sample(), proc.Wait(ctx, period), sample()); err != nil {
		return 0, err
	}
	if len(used) == 0 {
		return 0, errors.New("no node runs")
	}
	return slices.Max(slices.Collect(maps.Values(used))).Seconds() / period.Seconds(), nil
}

// awaitQuiet keeps the work that one step has left out of the next measurement.
func (l *life) awaitQuiet(ctx context.Context) error {
	for {
		cores, err := l.busiest(ctx, 2*time.Second)
		if err != nil || cores < quietCores {
			return err
		}
	}
}

func scaled(values []float64, factor float64) (products []float64) {
	for _, v := range values {
		products = append(products, v*factor)
	}
	return products
}
