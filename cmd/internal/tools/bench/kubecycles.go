package bench

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"braid/internal/backoff"
)

const (
	// speedMax keeps a cycle longer than the 7 s for which Braid defers MVCC GC, and the 10 s between its reclaims.
	speedMax = 15
	// cycleWarmUp lets the connections and caches warm up. Its writes are part of the history.
	cycleWarmUp = 5 * time.Second
	// observeInterval is long, because reading the servers' metrics takes their CPU.
	observeInterval = 2 * time.Second
	// SlowInterval is the resolution of a CycleTrial's timeline.
	SlowInterval = 5 * time.Second
)

// KubeCycles describe a trial of whole compaction intervals with the realistic profile, on an empty store. As in an API
// server, each begins with a compaction to the revision of one interval before. The trial first writes the two
// intervals of history that the store holds at that moment.
type KubeCycles struct {
	Nodes, Count int
	// Speed compresses time: Nodes/Speed nodes write and compact Speed times as often. That keeps the rate of writes,
	// and the ratio of history to live data.
	Speed float64
	// Overtime is how long the load may continue after the last cycle until the store has finished its work.
	Overtime time.Duration
	// StopEarly abandons a trial that can no longer pass.
	StopEarly bool

	Progress func(Progress)
	// Settle, if not nil, runs after the history has been written.
	Settle func(context.Context) error
	// Observe is called before the first compaction, then periodically, and when the load ends. It reports whether the
	// store has finished the work of the compactions so far.
	Observe func(context.Context, CycleState) (finished bool, err error)
}

// CycleState is the progress of a trial.
type CycleState struct {
	At          time.Duration // since the warm-up ended
	Compactions int           // that have been requested
	Writes      int64         // that were acknowledged since the warm-up began
	// Discarded counts the versions that all compactions have discarded. DiscardedBytes is for the last one.
	Discarded, DiscardedBytes int64
}

// Interval is the length of a cycle.
func (k *KubeCycles) Interval() time.Duration {
	return time.Duration(float64(compactInterval) / k.Speed)
}

// SpeedFor returns the valid speed whose cycle is nearest to this length.
func SpeedFor(cycle time.Duration) float64 {
	return min(max(float64(compactInterval)/float64(cycle), 1), speedMax)
}

// Validate reports invalid options.
func (k *KubeCycles) Validate() error {
	const countMax = 1000
	switch {
	case !(k.Speed >= 1 && k.Speed <= speedMax):
		return fmt.Errorf("the speed must be between 1 and %d, not %g", speedMax, k.Speed)
	case float64(k.Nodes) < k.Speed || k.Nodes > kubeNodesMax:
		return fmt.Errorf("a trial must have between %.0f and %d Kubernetes nodes, not %d", math.Ceil(k.Speed), kubeNodesMax, k.Nodes)
	case k.Count < 1 || k.Count > countMax:
		return fmt.Errorf("a trial must have between 1 and %d cycles, not %d", countMax, k.Count)
	case k.Overtime < 0:
		return errors.New("the overtime cannot be negative")
	}
	return nil
}

// Options describes the cluster that is simulated.
func (k *KubeCycles) Options() KubeOptions {
	o := DefaultKubeOptions()
	o.Profile, o.Progress, o.Settle = RealisticProfile, k.Progress, k.Settle
	o.Nodes, o.MaxNodes = int(math.Round(float64(k.Nodes)/k.Speed)), kubeNodesMax
	o.WarmUp, o.Duration = cycleWarmUp, time.Duration(k.Count)*k.Interval()
	return o
}

// CycleTrial is the result of KubeCycles. Its figures include the overtime.
type CycleTrial struct {
	*KubeTrial
	Writes   WriteStats   `json:"writes"`
	Cycles   []WriteStats `json:"cycles"`
	Overtime WriteStats   `json:"overtime"`
	// SlowTimeline counts the slow writes that were due in each SlowInterval.
	SlowTimeline []int64 `json:"slow_writes_per_5s"`
}

// WriteStats describe the successful writes that were due in a period.
type WriteStats struct {
	Count int64   `json:"count"`
	Slow  int64   `json:"slow"` // at or over the limit for p99
	P50   float64 `json:"p50_ms"`
	P99   float64 `json:"p99_ms"`
}

// Run measures one trial.
func (k *KubeCycles) Run(ctx context.Context, target Target) (*CycleTrial, error) {
	if err := k.Validate(); err != nil {
		return nil, err
	}
	c, err := NewControlPlane(target, k.Options())
	if err != nil {
		return nil, err
	}
	c.cycles = newCycleRun(k)
	t, err := c.run(ctx, c.opts.Nodes, func(t *trial, writes float64) {
		if k.StopEarly {
			t.stopWhenLost(writes)
		}
	})
	if err = errors.Join(err, ctx.Err()); err != nil {
		return nil, err
	}
	return c.cycles.result(t, c.opts.WriteP99), nil
}

// historyMark is a revision, and the updates up to it. Each of those replaced a version that a compaction discards.
type historyMark struct{ revision, updates, bytes int64 }

// cycleRun is the state of a trial of KubeCycles.
type cycleRun struct {
	*KubeCycles
	history historyMark // the end of what was written in bulk

	mu          sync.Mutex
	compactions int
	next        historyMark // for the next compaction
	last        historyMark
	lastBytes   int64    // that the last compaction discarded
	periods     []period // the cycles, and then the overtime
	timeline    []int64
}

type period struct {
	latency *hdrhistogram.Histogram
	slow    int64
}

func newCycleRun(k *KubeCycles) *cycleRun {
	r := &cycleRun{KubeCycles: k, periods: make([]period, k.Count+1)}
	for i := range r.periods {
		r.periods[i].latency = newHistogram(3)
	}
	return r
}

// compactor begins each cycle with one, late enough for the first observation to precede it.
func (r *cycleRun) compactor(t *trial) *source {
	send := func(ctx context.Context, j job) error { return t.compactAt(ctx, j, r.advance(t)) }
	return &source{pace: pace{1 / r.Interval().Seconds()}, limit: int64(r.Count), send: send, offset: t.opts.WarmUp + observeInterval/2}
}

// advance returns the revision to compact to, and notes the present one for the next compaction.
func (r *cycleRun) advance(t *trial) int64 {
	now := r.history
	for _, kind := range updatedKinds {
		updates := t.written[kind].Load()
		now.updates += updates
		now.bytes += updates * int64(t.opts.size(kind))
	}
	now.revision = t.revision.Load()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.compactions++
	r.lastBytes = r.next.bytes - r.last.bytes
	r.last, r.next = r.next, now
	return r.last.revision
}

func (r *cycleRun) state(t *trial) CycleState {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := CycleState{At: t.now() - t.opts.WarmUp, Compactions: r.compactions, Discarded: r.last.updates, DiscardedBytes: r.lastBytes}
	for kind := range resourceCount {
		s.Writes += t.written[kind].Load()
	}
	return s
}

// observe sets t.collecting until the store has finished the work of the last compaction. stop observes once more.
func (r *cycleRun) observe(ctx context.Context, t *trial) (stop func()) {
	look := func() {
		state := r.state(t)
		finished, err := r.Observe(ctx, state)
		if err != nil && ctx.Err() == nil {
			t.fail("failed to observe the servers: " + errorText(err))
		}
		t.collecting.Store(err == nil && (!finished || state.Compactions < r.Count))
	}
	t.collecting.Store(true)
	running, cancel := context.WithCancel(ctx)
	var observer sync.WaitGroup
	observer.Go(func() {
		for wait := t.opts.WarmUp - t.now(); backoff.Sleep(running, wait) == nil; wait = observeInterval {
			look()
		}
	})
	return func() {
		cancel()
		observer.Wait()
		look()
	}
}

// add records a write that was due so long after the warm-up.
func (r *cycleRun) add(due, latency time.Duration, slow bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := &r.periods[min(int(due/r.Interval()), r.Count)]
	record(p.latency, latency)
	for len(r.timeline) <= int(due/SlowInterval) {
		r.timeline = append(r.timeline, 0)
	}
	if slow {
		p.slow++
		r.timeline[due/SlowInterval]++
	}
}

func statsOf(periods ...period) WriteStats {
	all, slow := newHistogram(3), int64(0)
	for _, p := range periods {
		all.Merge(p.latency)
		slow += p.slow
	}
	return WriteStats{Count: all.TotalCount(), Slow: slow, P50: ms(all.ValueAtQuantile(50)), P99: ms(all.ValueAtQuantile(99))}
}

// result also judges the cycles alone, so that a quiet overtime cannot dilute their slow writes.
func (r *cycleRun) result(t *KubeTrial, limit time.Duration) *CycleTrial {
	t.Nodes = r.Nodes
	c := &CycleTrial{KubeTrial: t, Writes: statsOf(r.periods...), Overtime: statsOf(r.periods[r.Count]), SlowTimeline: r.timeline}
	cycles := r.periods[:r.Count]
	for _, p := range cycles {
		c.Cycles = append(c.Cycles, statsOf(p))
	}
	if t.Passed && statsOf(cycles...).P99 >= ms(int64(limit)) {
		t.Passed = false
		t.Missed = append(t.Missed, fmt.Sprintf("write p99 over %s before the overtime", limit))
	}
	return c
}
