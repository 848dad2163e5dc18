package background

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// node is a budget on one core, whose process uses CPU time only in work.
type node struct {
	*Budget
	cpuUsed, waited    atomic.Int64
	writing, reading   atomic.Bool
	revision, requests atomic.Int64
	copies             atomic.Int32
}

func newNode() *node {
	n := &node{}
	n.Budget = New(Config{
		CPUs: func() float64 { return 1 }, CPUUsed: func() time.Duration { return time.Duration(n.cpuUsed.Load()) },
		OnWait: func(_ string, _ Cause, waited time.Duration) { n.waited.Add(int64(waited)) },
	})
	n.Follow(func() Demand {
		if n.writing.Load() {
			n.revision.Add(1)
		}
		n.requests.Add(1) // a poll
		if n.reading.Load() {
			n.requests.Add(100)
		}
		return Demand{Revision: n.revision.Load(), Requests: n.requests.Load(), Urgency: Urgency(n.copies.Load())}
	})
	time.Sleep(time.Minute)
	return n
}

// work does a second of work, and returns how long it has waited.
func (n *node) work(t *testing.T, j *Job) time.Duration {
	began := time.Now()
	for range time.Second / slice {
		time.Sleep(slice)
		n.cpuUsed.Add(int64(slice))
		if err := j.Pause(t.Context()); err != nil {
			t.Error(err)
		}
	}
	return time.Since(began) - time.Second
}

func (n *node) begin(u Urgency) *Job { return n.BeginWith("test", func() Urgency { return u }) }

func TestWhoWaits(t *testing.T) {
	for _, c := range []struct {
		name             string
		writing, reading bool
		job, copies      Urgency
		waits, shown     bool
	}{
		{"without clients", false, false, Routine, Routine, false, false},
		{"beside writes", true, false, Planned, Routine, true, true},
		{"beside reads", false, true, Planned, Routine, true, true},
		{"routine work", true, false, Routine, Routine, true, false},
		{"urgent work", true, true, Urgent, Routine, false, false},
		{"while a quorum waits for a copy", true, true, Routine, Urgent, false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode()
				n.writing.Store(c.writing)
				n.reading.Store(c.reading)
				n.copies.Store(int32(c.copies))
				waited := n.work(t, n.begin(c.job))
				if waited > 0 != c.waits || waited != time.Duration(n.waited.Load()) {
					t.Errorf("the job waited for %v, and %v were reported", waited, time.Duration(n.waited.Load()))
				}
				if cause := n.HeldBack(); cause != "" != c.shown {
					t.Errorf("the cause is %q", cause)
				}
				time.Sleep(quietAfter)
				if cause := n.HeldBack(); cause != "" {
					t.Errorf("the cause is still %q", cause)
				}
			})
		})
	}
}

func TestClientsThatHaveLeftHoldLittleBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode()
		n.revision.Add(1)
		if waited := n.work(t, n.begin(Planned)); waited > 3*sampleEvery {
			t.Errorf("the job waited for %v", waited)
		}
	})
}

func TestJobsShareOneBudget(t *testing.T) {
	finish := func(jobs int, copies Urgency) (took time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			n := newNode()
			n.writing.Store(true)
			n.copies.Store(int32(copies))
			n.cfg.CPUUsed = func() time.Duration { return n.now() } // clients keep the core busy
			n.work(t, n.begin(Planned))
			began, done := time.Now(), make(chan time.Duration)
			for range jobs {
				go func() { done <- n.work(t, n.begin(Planned)) }()
			}
			for range jobs {
				<-done
			}
			took = time.Since(began)
		})
		return took
	}
	checkCores(t, "one job", 1/finish(1, Routine).Seconds(), saturatedFactor*floor)
	checkCores(t, "four jobs", 4/finish(4, Routine).Seconds(), saturatedFactor*floor)
	checkCores(t, "four jobs during a repair", 4/finish(4, Repair).Seconds(), repairFloor)
}

func TestCPUUsedLeavesOutWorkForClients(t *testing.T) {
	for u, want := range map[Urgency]time.Duration{Routine: 0, Planned: time.Second, Repair: time.Second, Urgent: 0} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode()
			n.writing.Store(true)
			n.work(t, n.begin(u))
			if got := n.CPUUsed(); got != want {
				t.Errorf("a second of work of the urgency %d counts as %v, want %v", u, got, want)
			}
		})
	}
}

func TestCPUUsedCountsOverlappingJobsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode()
		jobs := []*Job{n.begin(Planned), n.begin(Planned)}
		time.Sleep(slice)
		n.cpuUsed.Add(int64(slice))
		for _, j := range jobs {
			if err := j.Pause(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if got := n.CPUUsed(); got != slice {
			t.Errorf("two jobs that shared %v of CPU time count as %v", slice, got)
		}
	})
}

func TestCPUUsedHasTheLocalPartOfARemoteStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode()
		j := n.begin(Planned)
		time.Sleep(2 * slice)
		n.cpuUsed.Add(int64(slice))
		if err := j.PauseRemote(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := n.CPUUsed(); got != slice {
			t.Errorf("the step counts as %v, want %v", got, slice)
		}
	})
}

func TestRepairDoesNotWaitForLessUrgentWork(t *testing.T) {
	for _, other := range []Urgency{Routine, Planned} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode()
			n.writing.Store(true)
			n.cfg.CPUUsed = func() time.Duration { return n.now() } // clients keep the core busy
			n.work(t, n.begin(Planned))
			done := make(chan time.Duration)
			go func() { done <- n.work(t, n.begin(other)) }()
			waited := n.work(t, n.begin(Repair))
			checkCores(t, "the repair", 1/(time.Second+waited).Seconds(), repairFloor)
			<-done
		})
	}
}

func TestStepsPauseByTheirSize(t *testing.T) {
	for bytes, want := range map[int]int{1 << 20: 1, stepBytes / 8: 8} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode()
			n.writing.Store(true)
			j := n.begin(Planned)
			time.Sleep(slice)
			n.cpuUsed.Add(int64(slice))
			steps := 0
			for ; n.waited.Load() == 0 && steps <= want; steps++ {
				if err := j.Step(t.Context(), bytes); err != nil {
					t.Fatal(err)
				}
			}
			if steps != want {
				t.Errorf("the job paused after %d steps of %d bytes, want %d", steps, bytes, want)
			}
		})
	}
}

func TestJobYieldsOnlyWhileWorkIsHeldBack(t *testing.T) {
	for _, clients := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode()
			n.writing.Store(clients)
			n.work(t, n.begin(Planned))
			j := n.begin(Planned)
			if j.MustYield() {
				t.Error("a job must yield before it has worked")
			}
			time.Sleep(slice)
			if got := j.MustYield(); got != clients {
				t.Errorf("with clients: %v; the job must yield: %v", clients, got)
			}
		})
	}
}

func TestSleepEndsEarly(t *testing.T) {
	for _, c := range []struct {
		name string
		end  func(n *node, urgent *atomic.Bool, cancel context.CancelFunc)
		err  error
	}{
		{"the job becomes urgent", func(n *node, urgent *atomic.Bool, _ context.CancelFunc) { urgent.Store(true); n.Recheck() }, nil},
		{"an urgent copy begins", func(n *node, _ *atomic.Bool, _ context.CancelFunc) {
			n.copies.Store(int32(Urgent))
			n.sampledAt.Add(-int64(sampleEvery))
			n.sample()
		}, nil},
		{"its context ends", func(_ *node, _ *atomic.Bool, cancel context.CancelFunc) { cancel() }, context.Canceled},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, urgent, done := newNode(), new(atomic.Bool), make(chan error, 1)
				n.writing.Store(true)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				j := n.BeginWith("test", func() Urgency { return map[bool]Urgency{true: Urgent}[urgent.Load()] })
				time.Sleep(slice)
				n.cpuUsed.Add(int64(slice))
				go func() { done <- j.Pause(ctx) }()
				synctest.Wait()
				n.Recheck()
				synctest.Wait()
				if len(done) > 0 {
					t.Fatal("the job does not sleep")
				}
				c.end(n, urgent, cancel)
				synctest.Wait()
				if len(done) == 0 {
					t.Fatal("the job still sleeps")
				}
				if err := <-done; !errors.Is(err, c.err) {
					t.Errorf("Pause returned %v", err)
				}
			})
		})
	}
}
