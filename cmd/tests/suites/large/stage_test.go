package large

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const (
	// defaultTimeout is that of etcdctl and of braid's commands.
	defaultTimeout = 5 * time.Second
	// stageTimeout detects a hang.
	stageTimeout = 3 * time.Hour
	// progressEvery is how often the suite prints its progress. A command that takes longer must print its own.
	progressEvery = 15 * time.Second
)

// bounds limit what does not depend on the size of the data.
var bounds = tc.Bounds{Timeout: 5 * time.Minute, Interval: 100 * time.Millisecond, IntervalMax: time.Second}

// stage is one run of a step.
type stage struct {
	*life
	t   *testing.T
	ctx context.Context
	// c has the nodes that must be running.
	c    *tc.Cluster
	load *checkedLoad
	// steady is nil without -rate, and in the steps that measure requests.
	steady *steadyLoad
	// scheduler is as settle saw it last.
	scheduler schedulerActivity
	// regionKeys has every region that the stage has listed, the last time at regionsListed.
	regionKeys    map[uint64]interval
	regionsListed time.Time

	result     result
	peakMemory int64
	peakDisk   int64 // owned by showProgress while that runs
	activity   atomic.Pointer[string]
}

func (l *life) runStage(t *testing.T, step step) {
	ctx, cancel := context.WithTimeout(l.ctx, stageTimeout)
	defer cancel()
	s := &stage{life: l, t: t, ctx: ctx, c: tc.New(t, bounds, l.bin, 0), regionKeys: map[uint64]interval{}}
	binary := sha256.Sum256(tc.Value(os.ReadFile(l.bin))(t))
	s.result = result{Outcome: interrupted, Build: fmt.Sprintf("%x", binary[:4])}
	l.state.Results[step.name] = s.result
	tc.Must(t, l.save())

	began := time.Now()
	s.doing("starting")
	var progress sync.WaitGroup
	progress.Go(func() { s.showProgress(began) })
	defer func() {
		cancel()
		progress.Wait()
		s.record(step.name, time.Since(began))
	}()
	if step.offline {
		l.stopNodes()
		step.run(s)
	} else {
		s.resume()
		s.startLoad()
		if step.steady && *steadyRate > 0 {
			s.steady = s.startSteadyLoad()
			defer s.steady.stop()
		}
		step.run(s)
		if s.steady != nil {
			s.verifySteadyLoad()
		}
		s.verifyLoad()
	}
	s.checkNodes()
	if s.peakMemory > memoryLimit {
		t.Errorf("a process used %d MiB of memory", s.peakMemory/mib)
	}
}

// resume starts the nodes that do not run, and resolves what an earlier stage has left open.
func (s *stage) resume() {
	var stopped []*proc.Node
	for _, n := range slices.Concat(s.serving()) {
		if n.Running() {
			s.c.Nodes = append(s.c.Nodes, n)
			// This resets the peak of its memory, so that each stage has its own.
			tc.Must(s.t, os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", n.PID()), []byte("5"), 0))
		} else {
			stopped = append(stopped, n)
		}
	}
	s.start(stopped...)
	if s.state.Deleting {
		s.resolveDeletion()
	}
}

func (s *stage) record(name string, took time.Duration) {
	switch {
	case !s.t.Failed():
		s.result.Outcome = passed
	case s.life.ctx.Err() == nil:
		s.result.Outcome = failed
	}
	s.note("peak memory of a process", float64(s.peakMemory)/mib, "MiB")
	s.note("peak disk use of all", float64(s.peakDisk)/mib, "MiB")
	s.note("disk use of all at the end", float64(tc.Value(diskUse(s.dir))(s.t))/mib, "MiB")
	s.result.Seconds = took.Seconds()
	s.state.Results[name] = s.result
	tc.Must(s.t, s.save())
}

// doing sets what the progress lines say. Any goroutine may call it.
func (s *stage) doing(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	s.activity.Store(&text)
}

func (s *stage) showProgress(began time.Time) {
	for {
		ended := proc.Wait(s.ctx, progressEvery) != nil
		used, err := diskUse(s.dir)
		if err != nil {
			s.t.Error(err)
		}
		s.peakDisk = max(s.peakDisk, used)
		if ended {
			return
		}
		s.t.Logf("%v, %.1f GiB on disk: %s", time.Since(began).Round(time.Second), float64(used)/gib, *s.activity.Load())
	}
}

func (s *stage) add(f figure) {
	s.t.Logf("%s: %v", f.Name, f)
	s.result.Figures = append(s.result.Figures, f)
}

func (s *stage) note(name string, value float64, unit string) {
	s.add(figure{Name: name, Value: value, Unit: unit})
}

// miss records a missed target, which the final report lists.
func (s *stage) miss(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	s.t.Log("missed: " + text)
	s.result.Misses = append(s.result.Misses, text)
}

// noteTime records a duration that has a target.
func (s *stage) noteTime(name string, took, limit time.Duration) {
	s.note(name, took.Seconds(), "s")
	if took > limit {
		s.miss("%s took %v, over %v", name, took.Round(time.Millisecond), limit)
	}
}

// tooSlow reports whether a request failed only for lack of time or capacity, which is a miss and no wrong result.
func tooSlow(err error) bool {
	slow := []error{context.DeadlineExceeded, rpctypes.ErrTimeout, rpctypes.ErrTooManyRequests}
	return status.Code(err) == codes.DeadlineExceeded || slices.ContainsFunc(slow, func(e error) bool { return errors.Is(err, e) })
}

// await repeats try for as long as the stage may take, and shows its error as progress.
func (s *stage) await(what string, try func(context.Context) error) {
	s.t.Helper()
	s.doing("%s", what)
	tc.Must(s.t, bounds.WithTimeout(stageTimeout).Retry(s.ctx, func(ctx context.Context) error {
		s.checkNodes()
		err := try(ctx)
		if err != nil {
			s.doing("%s: %v", what, err)
			return fmt.Errorf("%s: %w", what, err)
		}
		return nil
	}))
}

// finish waits for a command of braid that must succeed, and returns its output and CPU time.
func (s *stage) finish(what string, cmd *tc.Command, began time.Time) (stdout string, cpu time.Duration) {
	s.t.Helper()
	for !cmd.Done() {
		s.peakMemory = max(s.peakMemory, cmd.PeakRSS())
		progress := strings.TrimSpace(cmd.Stderr())
		s.doing("%s: %s", what, progress[strings.LastIndexByte(progress, '\n')+1:])
		tc.Must(s.t, proc.Wait(s.ctx, bounds.Interval))
	}
	stdout = cmd.Text()
	if took := time.Since(began); took > progressEvery && cmd.Stderr() == "" {
		s.miss("%s showed no progress in %v", what, took.Round(time.Second))
	}
	return stdout, cmd.Cmd.ProcessState.UserTime() + cmd.Cmd.ProcessState.SystemTime()
}

// braid runs a long command against the cluster, with its default timeout.
func (s *stage) braid(args ...string) (stdout string, cpu time.Duration) {
	s.t.Helper()
	return s.finish("braid "+args[0], s.c.Braid(args...), time.Now())
}

// get is a read that the stage does not measure, and so repeats if it is too slow.
func (s *stage) get(ctx context.Context, client *clientv3.Client, key string, opts ...clientv3.OpOption) (resp *clientv3.GetResponse, err error) {
	for {
		resp, err = client.Get(ctx, key, opts...)
		if !tooSlow(err) || proc.Wait(ctx, bounds.Interval) != nil {
			return resp, err
		}
	}
}
