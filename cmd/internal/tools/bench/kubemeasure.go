package bench

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/backoff"
)

// progressPeriod is how often an API server requests progress while a read waits for its cache.
const progressPeriod = 100 * time.Millisecond

// KubeRun is a trial in which every event is checked, and the API servers request progress.
type KubeRun struct {
	// Pinned connects each API server to one of the first three endpoints. Otherwise requests rotate over all
	// endpoints, as clientv3's do, and the watches are spread over them.
	Pinned bool
	// Clients is the number of concurrent writes, and also of the writes by which they may be ahead of the watches.
	Clients int
	// Rate, in writes per second, makes an open loop, whose warm-up the observer cannot extend. 0 saturates the store.
	Rate             float64
	WarmUp, Duration time.Duration
}

// KubeMeasurement is the result of a KubeRun.
type KubeMeasurement struct {
	Writes KindReport
	Failed int64            // in the warm-up too
	Errors map[string]int64 // by text
	Delays KubeDelays
}

// KubeDelays are what an API server's cached reads wait for.
type KubeDelays struct {
	// Event counts from when the write was due.
	Event Latency `json:"event_ms"`
	// Progress counts from a request until a response that covers the writes acknowledged before it.
	Progress          Latency `json:"progress_ms"`
	ProgressResponses int64   `json:"progress_responses"`
}

// checkedRun is the state that a KubeRun adds to a trial.
type checkedRun struct {
	KubeRun
	observe  Observer
	verdict  verdict
	ledgers  [resourceCount][]*ledger // by watcher
	turn     atomic.Int64             // selects the endpoint
	progress [apiServers]atomic.Pointer[progressRequest]
}

// progressRequest is an API server's wait for its watch of pods to reach a revision.
type progressRequest struct {
	revision int64
	since    time.Duration
}

// Populate creates the objects, which the first trial would otherwise do.
func (c *ControlPlane) Populate(ctx context.Context) error {
	conns, err := c.target.Dial(ctx, fillConnections)
	if err != nil {
		return err
	}
	defer CloseAll(conns)
	return c.populate(ctx, conns, c.opts.Nodes)
}

// Measure runs a checked trial. It calls the observer's Warm, Begin and End as Run does.
func (c *ControlPlane) Measure(ctx context.Context, run KubeRun, observe Observer) (*KubeMeasurement, error) {
	defer func(o KubeOptions, t Target) { c.opts, c.target, c.checked = o, t, nil }(c.opts, c.target)
	c.opts.WarmUp, c.opts.Duration = run.WarmUp, run.Duration
	if run.Pinned {
		c.target.Endpoints = c.target.Endpoints[:min(apiServers, len(c.target.Endpoints))]
	}
	c.checked = &checkedRun{KubeRun: run, observe: observe}
	for r := range resourceCount {
		for i := range c.opts.watchers(r) {
			name := fmt.Sprintf("watch %d of %s", i, resources[r].dir)
			c.checked.ledgers[r] = append(c.checked.ledgers[r], &ledger{name: name, verdict: &c.checked.verdict})
		}
	}
	var t *trial
	result, err := c.run(ctx, c.opts.Nodes, func(started *trial, _ float64) {
		t = started
		t.closedLoop = run.Rate == 0
	})
	if err = cmp.Or(ctx.Err(), err); err != nil {
		return nil, err
	}
	rep, progress := result.Report, result.Report.Kinds[opProgress]
	return &KubeMeasurement{
		Writes: t.writes(rep.Seconds), Failed: rep.Failed() + rep.Unsent, Errors: rep.Errors,
		Delays: KubeDelays{Event: rep.Kinds[opWatch].Latency, Progress: progress.Latency, ProgressResponses: progress.Count},
	}, c.checked.verdict.err()
}

// floodObserved is flood with a warm-up that lasts until the observer ends it. The load also continues during End, so
// that the observer's last samples are of a loaded store.
func (t *trial) floodObserved(ctx context.Context, queue chan<- job) (timeline *series, err error) {
	ctx, cancel := context.WithCancel(ctx)
	t.postponed.Store(never)
	observed := make(chan error, 1)
	go func() {
		defer cancel()
		observed <- t.observeClock(ctx)
	}()
	timeline = t.flood(ctx, t.requests(), t.compactions(), queue)
	return timeline, <-observed
}

// observeOpenLoop tells the observer when the measured time of an open loop begins and ends. The result waits for that.
func (t *trial) observeOpenLoop(ctx context.Context) (wait func() error) {
	if t.checked == nil || t.checked.observe.Begin == nil || t.checked.observe.End == nil {
		return func() error { return nil }
	}
	at := func(due time.Duration, tell func() error) error {
		err := backoff.Sleep(ctx, due-t.now())
		if err != nil {
			return err
		}
		return tell()
	}
	observed := make(chan error, 1)
	go func() {
		err := at(t.opts.WarmUp, t.checked.observe.Begin)
		if err == nil {
			err = at(t.opts.WarmUp+t.opts.Duration, t.checked.observe.End)
		}
		observed <- err
	}()
	return func() error { return <-observed }
}

func (t *trial) observeClock(ctx context.Context) error {
	observe := t.checked.observe
	if err := backoff.Sleep(ctx, t.opts.WarmUp); err != nil {
		return err
	}
	for observe.Warm != nil {
		warm, err := observe.Warm()
		if err != nil {
			return err
		}
		if warm {
			break
		}
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
	if observe.Begin != nil {
		if err := observe.Begin(); err != nil {
			return err
		}
	}
	t.postponed.Store(int64(t.now() - t.opts.WarmUp))
	if err := backoff.Sleep(ctx, t.opts.Duration); err != nil || observe.End == nil {
		return err
	}
	return observe.End()
}

// wrote tells the watches' ledgers how a write ended.
func (c *checkedRun) wrote(r resource, key []byte, resp *pb.TxnResponse, err error) {
	if err == nil && !resp.Succeeded {
		return
	}
	for _, l := range c.ledgers[r] {
		l.wrote(key, resp.GetHeader().GetRevision(), err)
	}
}

// check waits for the outstanding events.
func (c *checkedRun) check(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for _, ledgers := range c.ledgers {
		for _, l := range ledgers {
			l.check(ctx)
		}
	}
}

// receiveChecked is receive for a checked trial. Like clientv3, it resumes a stream that became unavailable.
func (t *trial) receiveChecked(ctx context.Context, w kubeWatch) {
	for {
		err := t.receiveRequesting(ctx, w)
		for transient(err) && backoff.Sleep(ctx, resumePause) == nil {
			t.fail("watch: " + errorText(err))
			w.from = max(w.from, t.checked.ledgers[w.kind][w.watcher].reached()+1)
			err = t.openWatch(ctx, &w)
		}
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			t.checked.verdict.violate("a watch stream ended: %s", errorText(err))
			return
		}
	}
}

// receiveRequesting receives a stream until it fails, and requests progress on it if it is an API server's for pods.
func (t *trial) receiveRequesting(ctx context.Context, w kubeWatch) error {
	if w.kind != kubePods || w.watcher >= apiServers {
		return t.receive(w)
	}
	failed := make(chan error, 1)
	go func() { failed <- t.receive(w) }()
	request := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
	for backoff.Sleep(ctx, progressPeriod) == nil {
		// A store may ignore a request, so the wait counts from the first one that is unanswered.
		t.checked.progress[w.watcher].CompareAndSwap(nil, &progressRequest{revision: t.revision.Load(), since: t.now()})
		if w.stream.Send(request) != nil {
			break // receive returns the reason
		}
	}
	return <-failed
}

// received checks a response, and ends the wait for progress that it satisfies.
func (t *trial) received(w kubeWatch, resp *pb.WatchResponse) {
	t.checked.ledgers[w.kind][w.watcher].receive(resp)
	if len(resp.Events) > 0 || w.kind != kubePods || w.watcher >= apiServers {
		return
	}
	waiting := &t.checked.progress[w.watcher]
	if request := waiting.Load(); request != nil && resp.GetHeader().GetRevision() >= request.revision {
		waiting.Store(nil)
		t.record(opProgress, job{n: int64(w.watcher), due: request.since})
	}
}
