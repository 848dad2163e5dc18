package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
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
}

func (s *source) next() time.Duration { return s.offset + s.due(s.sent) }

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
	conns []*clientv3.Client // one per API server and kind
	rec   *recorder
	base  time.Time

	written   [resourceCount]atomic.Int64             // acknowledged writes
	delivered [resourceCount][apiServers]atomic.Int64 // their watch events
	lists     [apiServers]podList
	revision  atomic.Int64 // of a recent write
	compactTo atomic.Int64
	unsent    atomic.Int64
	// slow counts measured writes over the limit. Above slowMax, p99 cannot recover and the trial is abandoned.
	slow    atomic.Int64
	slowMax int64
}

// Run measures a cluster of the configured size. If ctx ends early, the result covers the time until then.
func (c *ControlPlane) Run(ctx context.Context) (*KubeTrial, error) {
	return c.run(ctx, c.opts.Nodes, false)
}

func (c *ControlPlane) run(ctx context.Context, nodes int, failFast bool) (*KubeTrial, error) {
	conns, err := c.target.Dial(ctx, apiServers*int(resourceCount))
	if err != nil {
		return nil, err
	}
	defer CloseAll(conns)
	if err := c.populate(ctx, conns, nodes); err != nil {
		return nil, fmt.Errorf("failed to create the objects: %w", err)
	}
	if c.opts.Settle != nil {
		if err := c.opts.Settle(ctx); err != nil {
			return nil, err
		}
	}
	t := &trial{ControlPlane: c, nodes: nodes, conns: conns, rec: newRecorder(opNames), slowMax: never}
	sources := t.sources()
	var writeRate float64
	for _, s := range sources {
		writeRate += s.rate * float64(s.writes)
	}
	if failFast {
		t.slowMax = int64(0.02*writeRate*c.opts.Duration.Seconds()) + 1
	}
	unwatch, err := t.start(ctx)
	if err != nil {
		return nil, fmt.Errorf("failed to start the watches: %w", err)
	}
	queue := make(chan job, kubeQueue)
	var workers sync.WaitGroup
	for range kubeWorkers {
		workers.Go(func() { t.work(ctx, queue) })
	}
	timeline := t.dispatch(ctx, sources, queue)
	measured := min(max(t.now()-c.opts.WarmUp, 0), c.opts.Duration)
	close(queue)
	workers.Wait()
	t.awaitEvents(ctx)
	unwatch()
	return t.result(&Report{
		Load: fmt.Sprintf("%d Kubernetes nodes", nodes), Endpoints: c.target.Endpoints, Began: t.base, Clients: kubeWorkers, Connections: len(conns),
		Rate: float64(int64(writeRate*10)) / 10, Seconds: measured.Seconds(), Interrupted: ctx.Err() != nil, Unsent: t.unsent.Load(), Series: timeline.report(),
	}), nil
}

func (t *trial) now() time.Duration { return time.Since(t.base) }

func (t *trial) abandoned() bool { return t.slow.Load() > t.slowMax }

func (t *trial) conn(r resource, server int) *clientv3.Client {
	return t.conns[int(r)*apiServers+server]
}

func (t *trial) sources() []*source {
	o := &t.opts
	perNode := func(n float64, every time.Duration) pace { return pace{n * float64(t.nodes) / every.Seconds()} }
	sources := []*source{
		{pace: perNode(1, leaseInterval), writes: 1, send: t.updater(kubeLeases, opLease)},
		{pace: perNode(1, statusInterval), writes: 1, send: t.updater(kubeNodes, opStatus)},
		{pace: perNode(1, o.PodChurn), writes: 2, send: t.replacePod},
		{pace: perNode(updatesPerPod, o.PodChurn), writes: 1, send: t.updater(kubePods, opPodUpdate)},
		{pace: perNode(eventsPerPod, o.PodChurn), writes: 1, send: t.createEvent},
		// The offset gives even a short trial a measured page.
		{pace: perNode(apiServers*float64(o.PodsPerNode)/listPage, listInterval), send: t.listPods, offset: o.WarmUp},
	}
	for i := range t.lists {
		t.lists[i].from = o.key(kubePods, o.count(kubePods, t.nodes)*i/apiServers, 0)
	}
	for _, s := range sources {
		s.offset += rand.N(min(s.due(1), o.Duration/2) + 1) // keeps sources of equal rate apart
	}
	if !o.NoCompact {
		// Early, so that the trial includes the removal of versions in a store that defers it.
		every := min(compactInterval, o.Duration)
		sources = append(sources, &source{pace: pace{1 / every.Seconds()}, send: t.compact, offset: o.WarmUp + every/100})
	}
	return sources
}

// dispatch queues each request when it is due, whether or not the store keeps up.
func (t *trial) dispatch(ctx context.Context, sources []*source, queue chan<- job) *series {
	o, timeline := &t.opts, &series{}
	end, reported := o.WarmUp+o.Duration, time.Duration(0)
	for !t.abandoned() {
		first := sources[0]
		for _, s := range sources {
			if s.next() < first.next() {
				first = s
			}
		}
		due := min(first.next(), reported+progressInterval, end)
		if Pause(ctx, due-t.now()) != nil || due == end {
			break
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
	return timeline
}

func (t *trial) progress(timeline *series, from, to time.Duration) {
	o := &t.opts
	pr := Progress{Phase: PhaseWarmUp, Done: float64(to) / float64(max(o.WarmUp, 1))}
	if to > o.WarmUp {
		p := t.rec.roll(max(from-o.WarmUp, 0), to-o.WarmUp)
		pr = Progress{Phase: PhaseMeasure, Done: float64(p.to) / float64(o.Duration), Failed: p.failed,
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
	if j.due < t.opts.WarmUp {
		return
	}
	latency := t.now() - j.due
	if op < opConflict && latency >= t.opts.WriteP99 {
		t.slow.Add(1)
	}
	t.rec.add(int(j.n%shardCount), outcome{kind: op, latency: latency, timed: true, ended: true, event: op >= opConflict})
}

// fail records an error, during the warm-up too.
func (t *trial) fail(text string) { t.rec.add(0, outcome{ended: true, err: text}) }

func (t *trial) result(rep *Report) *KubeTrial {
	kinds, errs := t.rec.totals()
	rep.Errors = errs
	writes := kindRecord{latency: newHistogram(3)}
	for op, k := range kinds {
		rep.Kinds = append(rep.Kinds, summary(opNames[op], k, rep.Seconds))
		if op < opConflict {
			writes.latency.Merge(k.latency)
			writes.ended += k.ended
		}
	}
	all := summary("", writes, rep.Seconds)
	r := &KubeTrial{Nodes: t.nodes, Report: rep, WritesPerSecond: all.PerSecond, WriteP99: all.Latency.P99,
		WatchLagP99: rep.Kinds[opWatch].Latency.P99, GeneratorLagP99: rep.Kinds[opGenerator].Latency.P99}
	if t.abandoned() {
		r.Missed = []string{"stopped early"}
	}
	r.judge(&t.opts)
	return r
}
