package background

import (
	"context"
	"sync/atomic"
	"time"
)

const (
	// slice is how long a job works between two waits. Go's timers are no finer.
	slice = time.Millisecond
	// chargeMax bounds the cost of one slice. A longer one was mostly a wait for a disk, a peer or a CPU.
	chargeMax = 3 * time.Millisecond
	// stepBytes take well under a slice to handle, and far longer than a look at the clock.
	stepBytes = 8 << 10
)

// Job is one piece of background work. Goroutines that take turns at it may share it. A nil Job never waits.
type Job struct {
	budget  *Budget
	work    string
	urgency func() Urgency

	// When the slice began, and the process's CPU time then. Both are a time.Duration.
	began, cpuUsed atomic.Int64
	stepped        atomic.Int64 // bytes since Step last paused
}

// Begin starts planned work. Its name is a label of the metrics.
func (b *Budget) Begin(work string) *Job {
	return b.BeginWith(work, func() Urgency { return Planned })
}

// BeginWith starts work whose urgency can change. It is asked for each slice, and must not block.
func (b *Budget) BeginWith(work string, urgency func() Urgency) *Job {
	if b == nil {
		return nil
	}
	j := &Job{budget: b, work: work, urgency: urgency}
	j.Resume()
	return j
}

// Resume begins a new slice. Call it after a wait that is no work of the job's.
func (j *Job) Resume() {
	if j == nil {
		return
	}
	j.began.Store(int64(j.budget.now()))
	j.cpuUsed.Store(int64(j.budget.cfg.CPUUsed()))
}

// Pause sleeps if the job has worked for a slice and the node's share is spent. Otherwise it only reads the clock, so call
// it at least once in a millisecond of work. The caller must hold no lock or worker that requests need. It fails only if
// ctx has ended.
func (j *Job) Pause(ctx context.Context) error {
	if j == nil {
		return ctx.Err()
	}
	if j.elapsed() < slice {
		return ctx.Err()
	}
	return j.pay(ctx, 0)
}

// Step is Pause for work on one record or key, which may cost less than a look at the clock.
func (j *Job) Step(ctx context.Context, bytes int) error {
	if j != nil {
		stepped := j.stepped.Add(int64(bytes))
		if stepped < stepBytes {
			return nil
		}
		j.stepped.Store(0)
	}
	return j.Pause(ctx)
}

// MustYield reports whether the job has used its slice while work is held back. A job that cannot pause where it is
// should then end its batch.
func (j *Job) MustYield() bool {
	return j != nil && j.elapsed() >= slice && j.HeldBack() != ""
}

// PauseRemote is Pause after a step that another node may have done. All of its time counts, except during a repair.
func (j *Job) PauseRemote(ctx context.Context) error {
	if j == nil {
		return ctx.Err()
	}
	return j.pay(ctx, j.elapsed())
}

func (j *Job) elapsed() time.Duration { return j.budget.now() - time.Duration(j.began.Load()) }

// pay ends a slice, which costs its CPU time on this node, or atLeast.
func (j *Job) pay(ctx context.Context, atLeast time.Duration) error {
	b := j.budget
	defer j.Resume()
	// Go has no CPU time of a goroutine. The process's leaves out throttling, and most of a wait on a quiet node.
	cpuUsed := b.cfg.CPUUsed()
	local := min(j.elapsed(), cpuUsed-time.Duration(j.cpuUsed.Load()), chargeMax)
	b.sample()
	until := b.charge(max(local, min(atLeast, chargeMax)), local, cpuUsed, j.urgency())
	began := b.now()
	if until <= began {
		return ctx.Err()
	}
	err := j.sleep(ctx, until)
	if b.cfg.OnWait != nil {
		b.cfg.OnWait(j.work, b.cause(), b.now()-began)
	}
	return err
}

// sleep ends early if the job becomes urgent. It keeps taking samples, since all other jobs may sleep too.
func (j *Job) sleep(ctx context.Context, until time.Duration) error {
	b := j.budget
	for {
		urgent, changed := b.watch()
		if urgent || j.urgency() == Urgent {
			return nil
		}
		wake := min(until, b.now()+sampleEvery)
		select {
		case <-time.After(wake - b.now()):
			b.noteWakeUp(b.now() - wake)
			if wake == until {
				return nil
			}
			b.sample()
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// HeldBack is that of the job's budget.
func (j *Job) HeldBack() Cause {
	if j == nil {
		return ""
	}
	return j.budget.HeldBack()
}
