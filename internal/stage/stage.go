// Package stage divides the time of a request among the stages that it passes through, for the slow-request log and
// for tracing.
//
// A request is in exactly one stage at a time, so the stages add up to its duration. A Trace only observes: no
// decision depends on it, and a nil Trace reads no clock.
package stage

import (
	"context"
	"math/bits"
	"sync"
	"time"
)

// Stage is a part of a request's time.
type Stage uint8

// The stages from Read on are waits. Among concurrent waits, the one listed last is charged.
const (
	Admission   Stage = iota // validation, authorization and limits
	Forward                  // to a remote leader and back
	Queue                    // at the leader, until the write is evaluated and proposed
	RaftCommit               // until the region's quorum has the entry
	Order                    // until PD's order item arrives
	Apply                    // until the write is visible and the response is back
	TxnLock                  // cross-region: acquiring locks
	TxnEvaluate              // cross-region: reading and evaluating
	TxnCommit                // cross-region: from prepare to the decision
	Other                    // not attributed
	Read                     // local replicas, and building the response
	RemoteRead               // for another node's replica
	CatchUp                  // for a local replica to be resolved through the read point
	Memory                   // for the response's share of the memory budget
	Backoff                  // between retries
	ReadPoint                // for PD's confirmation
	count
)

var names = [count]string{
	Admission: "admission", Forward: "forward", Queue: "leader-queue", RaftCommit: "raft-commit", Order: "ordering",
	Apply: "apply", Read: "read", TxnLock: "txn-lock", TxnEvaluate: "txn-evaluate", TxnCommit: "txn-commit", Other: "other",
	RemoteRead: "remote-read", CatchUp: "replica-catch-up", Memory: "memory-wait", Backoff: "retry-backoff", ReadPoint: "read-point",
}

func (s Stage) String() string { return names[s] }

// Interval is one stay in a stage. Times count from the start of the request.
type Interval struct {
	Stage      Stage
	Start, End time.Duration
}

// intervalsMax bounds the intervals of one request. Totals are not affected.
const intervalsMax = 128

// Summary is what a Trace has recorded.
type Summary struct {
	Start  time.Time
	Took   time.Duration
	Totals [count]time.Duration // by Stage
	// Intervals is nil unless KeepIntervals was called.
	Intervals []Interval
	// Region and Leader are the destination of the last single-region write, or 0.
	Region, Leader uint64
}

// Trace records the stages of one request, and is the context that carries itself. It is safe for concurrent use.
// Enter, Route and Forwarded do nothing on a nil Trace or after Finish.
type Trace struct {
	context.Context
	shared []*Trace // take its waits too; see Share

	mu       sync.Mutex
	sum      Summary // Took is the time charged so far
	waits    [count]uint16
	waiting  uint32 // one bit for each stage with waits
	stage    Stage
	finished bool
}

type traceKey struct{}

// Start begins a request in the given stage.
func Start(ctx context.Context, first Stage) *Trace {
	t := new(Trace)
	t.Start(ctx, first)
	return t
}

// Start is the function Start for a zero Trace that is part of a larger allocation.
func (t *Trace) Start(ctx context.Context, first Stage) {
	t.Context, t.stage, t.sum.Start = ctx, first, time.Now()
}

// KeepIntervals makes the trace record when each stage ran. Call it before the trace is shared.
func (t *Trace) KeepIntervals() { t.sum.Intervals = make([]Interval, 0, 8) }

// Value implements context.Context.
func (t *Trace) Value(key any) any {
	if _, ok := key.(traceKey); ok {
		return t
	}
	return t.Context.Value(key)
}

// From returns the trace of a request, or nil.
func From(ctx context.Context) *Trace {
	t, _ := ctx.Value(traceKey{}).(*Trace)
	return t
}

// Enter moves the request of ctx to a stage.
func Enter(ctx context.Context, s Stage) { From(ctx).Enter(s) }

// Enter moves the request to a stage.
func (t *Trace) Enter(s Stage) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.advanceLocked()
	t.stage = s
}

// Route records the region and leader that a write is sent to.
func (t *Trace) Route(region, leader uint64) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.finished {
		t.sum.Region, t.sum.Leader = region, leader
	}
}

// Wait interrupts the current stage until End is called.
type Wait struct {
	trace *Trace
	stage Stage
}

// Begin starts a wait. A request's goroutines may wait concurrently.
func Begin(ctx context.Context, s Stage) Wait {
	t := From(ctx)
	t.begin(s)
	return Wait{t, s}
}

// Share returns a context for work that several requests wait for. Its waits are charged to each of their traces,
// which may be nil.
func Share(ctx context.Context, traces []*Trace) context.Context {
	return &Trace{Context: ctx, shared: traces, finished: true}
}

func (t *Trace) begin(s Stage) {
	if t == nil {
		return
	}
	for _, each := range t.shared {
		each.begin(s)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.advanceLocked()
	if t.stage == Admission {
		t.stage = Other // admission does not resume
	}
	t.waits[s]++
	t.waiting |= 1 << s
}

// End ends the wait. Call it once.
func (w Wait) End() {
	t := w.trace
	if t == nil {
		return
	}
	for _, each := range t.shared {
		Wait{each, w.stage}.End()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.advanceLocked()
	if t.waits[w.stage]--; t.waits[w.stage] == 0 {
		t.waiting &^= 1 << w.stage
	}
}

// LeaderTimes holds the time of a write in Queue, RaftCommit, Order and Apply.
type LeaderTimes = [4]time.Duration

// LeaderTimes returns the totals that a leader reports for a forwarded write.
func (s *Summary) LeaderTimes() LeaderTimes { return LeaderTimes(s.Totals[Queue : Apply+1]) }

// Forwarded divides the round trip that has just ended. The clocks of two nodes cannot be compared, so the leader's
// stages are centered in it, and the rest is Forward.
func (t *Trace) Forwarded(times LeaderTimes) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	rest := time.Since(t.sum.Start) - t.sum.Took
	for i := range times {
		times[i] = min(max(times[i], 0), rest)
		rest -= times[i]
	}
	t.chargeLocked(Forward, rest/2)
	for i, d := range times {
		t.chargeLocked(Queue+Stage(i), d)
	}
	t.chargeLocked(Forward, rest-rest/2)
}

// Finish ends the request. The summary does not change afterwards.
func (t *Trace) Finish() *Summary {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.advanceLocked()
	t.finished = true
	return &t.sum
}

func (t *Trace) advanceLocked() {
	s := t.stage
	if t.waiting != 0 {
		s = Stage(bits.Len32(t.waiting) - 1)
	}
	t.chargeLocked(s, time.Since(t.sum.Start)-t.sum.Took)
}

func (t *Trace) chargeLocked(s Stage, d time.Duration) {
	if t.finished || d <= 0 {
		return
	}
	from := t.sum.Took
	t.sum.Took += d
	t.sum.Totals[s] += d
	switch list, n := t.sum.Intervals, len(t.sum.Intervals); {
	case n > 0 && list[n-1].Stage == s && list[n-1].End == from:
		list[n-1].End += d
	case list != nil && n < intervalsMax:
		t.sum.Intervals = append(list, Interval{s, from, from + d})
	}
}
