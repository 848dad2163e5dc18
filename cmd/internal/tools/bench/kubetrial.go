package bench

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/internal/backoff"
)

const (
	apiServers = 3
	// kubeWorkers follows kube-apiserver's default of 200 concurrent mutating requests.
	kubeWorkers = 200 * apiServers
	// kubeQueue bounds the requests that wait for a worker. Further ones count as unsent.
	kubeQueue = 1 << 16

	leaseInterval   = 10 * time.Second
	statusInterval  = 5 * time.Minute
	listInterval    = 5 * time.Minute
	compactInterval = 5 * time.Minute
	listPage        = 500
	// Binding, three status changes and the deletion timestamp.
	updatesPerPod = 5
	// Scheduled, Pulled, Created, Started and Killing.
	eventsPerPod = 5
)

// What a trial records. Successful writes come first, up to opConflict.
const (
	opLease = iota
	opStatus
	opPodCreate
	opPodUpdate
	opPodDelete
	opEvent
	opConflict
	opList
	opCompact
	opWatch
	opGenerator
	opProgress // only in a checked trial
)

var opNames = []string{
	opLease: "node lease", opStatus: "node status", opPodCreate: "pod create", opPodUpdate: "pod update", opPodDelete: "pod delete",
	opEvent: "event create", opConflict: "conflict", opList: "list page", opCompact: "compaction", opWatch: eventKind, opGenerator: "generator lag",
}

// source is a stream of evenly spaced requests.
type source struct {
	pace
	writes int // per request
	send   func(context.Context, job) error
	offset time.Duration // of the first request
	sent   int64
	limit  int64 // of sent; 0: none
}

func (s *source) next() time.Duration {
	if s.limit > 0 && s.sent >= s.limit {
		return time.Duration(never)
	}
	return s.offset + s.due(s.sent)
}

func earliest(sources []*source) *source {
	return slices.MinFunc(sources, func(a, b *source) int { return cmp.Compare(a.next(), b.next()) })
}

func writeRate(sources []*source) (perSecond float64) {
	for _, s := range sources {
		perSecond += s.rate * float64(s.writes)
	}
	return perSecond
}

// job is one request of a source.
type job struct {
	send func(context.Context, job) error
	n    int64
	due  time.Duration
}

func (j job) server() int { return int(j.n % apiServers) }

// trial is one run of a control plane. Its times are relative to base.
type trial struct {
	*ControlPlane
	nodes int
	conns []*clientv3.Client // for each kind, one per API server or endpoint
	rec   *recorder
	base  time.Time

	written   [resourceCount]atomic.Int64                   // acknowledged writes
	delivered [resourceCount][largePodWatchers]atomic.Int64 // their events, by watcher
	lists     [apiServers]podList
	revision  atomic.Int64 // of a recent write
	compactTo atomic.Int64
	unsent    atomic.Int64
	// slow counts measured writes over the limit. Above slowMax, p99 cannot recover and the trial is abandoned.
	slow    atomic.Int64
	slowMax int64
	// collecting extends the trial until MVCC GC has finished.
	collecting atomic.Bool

	closedLoop bool
	begin      func() // of a closed loop's measured time
	// postponed is the time by which an observer has extended the warm-up.
	postponed atomic.Int64
}

// Run measures a cluster of the configured size. If ctx ends early, the result covers the time until then.
func (c *ControlPlane) Run(ctx context.Context) (*KubeTrial, error) {
	return c.run(ctx, c.opts.Nodes, func(*trial, float64) {})
}

// RunFor is Run with another duration.
func (c *ControlPlane) RunFor(ctx context.Context, d time.Duration) (*KubeTrial, error) {
	defer func(configured time.Duration) { c.opts.Duration = configured }(c.opts.Duration)
	c.opts.Duration = d
	return c.Run(ctx)
}

// run passes the trial, and the number of writes in its measured time, to configure before it starts.
func (c *ControlPlane) run(ctx context.Context, nodes int, configure func(t *trial, writes float64)) (*KubeTrial, error) {
	perKind, clients, kinds := apiServers, kubeWorkers, opNames
	if c.checked != nil {
		perKind, clients = max(apiServers, len(c.target.Endpoints)), c.checked.Clients
		kinds = append(slices.Clone(opNames), "progress")
	}
	conns, err := c.target.Dial(ctx, perKind*int(resourceCount))
	if err != nil {
		return nil, err
	}
	defer CloseAll(conns)
	if err := c.populate(ctx, conns, nodes); err != nil {
		return nil, fmt.Errorf("failed to create the objects: %w", err)
	}
	if c.opts.Compactions > 0 && !c.opts.NoCompact {
		if err := c.discardHistory(ctx, conns); err != nil {
			return nil, fmt.Errorf("failed to compact before the trial: %w", err)
		}
	}
	if c.cycles != nil {
		if err := c.cycles.writeHistory(ctx, c, conns); err != nil {
			return nil, fmt.Errorf("failed to write the history: %w", err)
		}
	}
	if c.opts.Settle != nil {
		if err := c.opts.Settle(ctx); err != nil {
			return nil, err
		}
	}
	t := &trial{ControlPlane: c, nodes: nodes, conns: conns, rec: newRecorder(kinds), slowMax: never}
	sources := t.sources()
	rate := writeRate(sources)
	configure(t, rate*c.opts.Duration.Seconds())
	unwatch, err := t.start(ctx)
	if err != nil {
		return nil, fmt.Errorf("failed to start the watches: %w", err)
	}
	queue := make(chan job, kubeQueue)
	if t.closedLoop {
		queue, rate = make(chan job), 0
	}
	var workers sync.WaitGroup
	for range clients {
		workers.Go(func() { t.work(ctx, queue) })
	}
	var timeline *series
	end := c.opts.WarmUp + c.opts.Duration
	if t.closedLoop && c.checked != nil {
		timeline, err = t.floodObserved(ctx, queue)
		end = t.warmUp() + c.opts.Duration
	} else if t.closedLoop {
		timeline = t.flood(ctx, t.requests(), t.compactions(), queue)
	} else {
		stop := t.watchGC(ctx)
		observed := t.observeOpenLoop(ctx)
		timeline, end = t.dispatch(ctx, sources, queue)
		stop()
		err = observed()
	}
	measured := max(min(t.now(), end)-t.warmUp(), 0)
	close(queue)
	workers.Wait()
	if c.checked != nil {
		c.checked.check(ctx, c.opts.Timeout)
	} else {
		t.awaitEvents(ctx)
	}
	unwatch()
	if err != nil {
		return nil, err
	}
	return t.result(&Report{
		Load: fmt.Sprintf("%d Kubernetes nodes", nodes), Endpoints: c.target.Endpoints, Began: t.base, Clients: clients, Connections: len(conns),
		Rate: float64(int64(rate*10)) / 10, Seconds: measured.Seconds(), Interrupted: ctx.Err() != nil, Unsent: t.unsent.Load(), Series: timeline.report(),
	}), nil
}

func (t *trial) now() time.Duration { return time.Since(t.base) }

// warmUp returns when the measured time begins.
func (t *trial) warmUp() time.Duration { return t.opts.WarmUp + time.Duration(t.postponed.Load()) }

// stopWhenLost abandons a trial of so many writes once twice as many were slow as p99 allows.
func (t *trial) stopWhenLost(writes float64) { t.slowMax = int64(0.02*writes) + 1 }

func (t *trial) abandoned() bool { return t.slow.Load() > t.slowMax }

func (t *trial) conn(r resource, server int) *clientv3.Client {
	perKind := apiServers
	if t.checked != nil && !t.checked.Pinned {
		perKind = len(t.conns) / int(resourceCount)
		server = int(t.checked.turn.Add(1) % int64(perKind))
	}
	return t.conns[int(r)*perKind+server]
}

func (t *trial) sources() []*source {
	sources := t.requests()
	if t.checked != nil && t.checked.Rate > 0 {
		factor := t.checked.Rate / writeRate(sources)
		for _, s := range sources {
			s.rate *= factor
		}
	}
	for _, s := range sources {
		s.offset += rand.N(min(s.due(1), t.opts.Duration/2) + 1) // keeps sources of equal rate apart
	}
	return append(sources, t.compactions()...)
}

// dispatch queues each request when it is due, whether or not the store keeps up.
func (t *trial) dispatch(ctx context.Context, sources []*source, queue chan<- job) (timeline *series, end time.Duration) {
	o, reported := &t.opts, time.Duration(0)
	timeline, end = &series{}, o.WarmUp+o.Duration
	for !t.abandoned() {
		first := earliest(sources)
		due := min(first.next(), reported+progressInterval, end)
		if backoff.Sleep(ctx, due-t.now()) != nil || due == end && !t.collecting.Load() {
			break
		}
		if due == end {
			if end >= o.WarmUp+o.Duration+t.overtimeMax() {
				t.fail("the store did not finish the work of a compaction")
				break
			}
			end += progressInterval
			continue
		}
		if due < first.next() {
			t.progress(timeline, reported, due)
			reported = due
			continue
		}
		j := job{send: first.send, n: first.sent, due: due}
		first.sent++
		t.record(opGenerator, j)
		select {
		case queue <- j:
		default:
			t.unsent.Add(1)
		}
	}
	return timeline, end
}

func (t *trial) progress(timeline *series, from, to time.Duration) {
	o := &t.opts
	pr := Progress{Phase: PhaseWarmUp, Done: float64(to) / float64(max(o.WarmUp, 1))}
	if warmUp := t.warmUp(); to > warmUp {
		p := t.rec.roll(max(from-warmUp, 0), to-warmUp)
		pr = Progress{Phase: PhaseMeasure, Done: min(float64(p.to)/float64(o.Duration), 1), Failed: p.failed,
			PerSecond: float64(p.latency.TotalCount()) / (p.to - p.from).Seconds(), P99: time.Duration(p.latency.ValueAtQuantile(99))}
		timeline.add(p)
	}
	if o.Progress != nil {
		o.Progress(pr)
	}
}

func (t *trial) work(ctx context.Context, queue <-chan job) {
	for j := range queue {
		if ctx.Err() != nil {
			return
		}
		if t.abandoned() {
			continue // dropped by the search, not by a store that is behind
		}
		if t.now()-j.due > t.opts.Timeout {
			t.unsent.Add(1)
			continue
		}
		reqCtx, cancel := context.WithTimeout(ctx, t.opts.Timeout)
		if err := j.send(reqCtx, j); err != nil && ctx.Err() == nil {
			t.fail(errorText(err))
		}
		cancel()
	}
}

// record notes that a request finished now. It is measured if it was due after the warm-up.
func (t *trial) record(op int, j job) {
	if j.due < t.warmUp() || t.checked != nil && j.due >= t.warmUp()+t.opts.Duration {
		return
	}
	latency := t.now() - j.due
	slow := latency >= t.opts.WriteP99
	if op < opConflict && slow {
		t.slow.Add(1)
	}
	if op < opConflict && t.cycles != nil {
		t.cycles.add(j.due-t.opts.WarmUp, latency, slow)
	}
	t.rec.add(int(j.n%shardCount), outcome{kind: op, latency: latency, timed: true, ended: true, event: op >= opConflict})
}

// fail records an error, during the warm-up too.
func (t *trial) fail(text string) { t.rec.add(0, outcome{ended: true, err: text}) }

// writes sums up the successful writes.
func (t *trial) writes(seconds float64) KindReport {
	kinds, _ := t.rec.totals()
	all := kindRecord{latency: newHistogram(3)}
	for _, k := range kinds[:opConflict] {
		all.latency.Merge(k.latency)
		all.ended += k.ended
	}
	return summary("write", all, seconds)
}

func (t *trial) result(rep *Report) *KubeTrial {
	kinds, errs := t.rec.totals()
	rep.Errors = errs
	for op, k := range kinds {
		rep.Kinds = append(rep.Kinds, summary(t.rec.kinds[op], k, rep.Seconds))
	}
	all := t.writes(rep.Seconds)
	r := &KubeTrial{Nodes: t.nodes, Report: rep, WritesPerSecond: all.PerSecond, WriteP99: all.Latency.P99,
		WatchLagP99: rep.Kinds[opWatch].Latency.P99, GeneratorLagP99: rep.Kinds[opGenerator].Latency.P99}
	if t.abandoned() {
		r.Missed = []string{"stopped early"}
	}
	r.judge(&t.opts)
	return r
}
