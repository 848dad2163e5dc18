package standby

import (
	"context"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var (
	measure     = flag.Duration("measure", 0, "run TestMeasure, with stages of this length")
	measureSize = flag.Int("measure.members", 3, "members of each cluster")
	measureKeys = flag.Int("measure.keys", 100_000, "keys that the load overwrites")
	measureWait = flag.Duration("measure.catch-up", time.Minute, "time after which a standby that has not caught up fails the test")
	measureLen  = flag.Int("measure.value-bytes", 256, "size of a value")
)

// TestMeasure drives etcd as fast as it goes, without and with a standby, and then through kills. It prints figures,
// and fails only if the standby does not catch up or differs at the end.
func TestMeasure(t *testing.T) {
	if *measure == 0 {
		t.Skip("needs -measure")
	}
	source := startSource(t, etcd, *measureSize, "--quota-backend-bytes=8589934592")
	l := newLoad(source)
	var best stage
	for _, writers := range []int{64, 256, 1024, 4096} {
		stop := l.start(writers)
		alone := l.stage(writers, nil)
		stop()
		t.Log("etcd alone:", alone)
		if alone.rate > best.rate {
			best = alone
		}
	}

	stop := l.start(best.writers)
	began := time.Now()
	s := startStandby(source, *measureSize)
	t.Logf("initial load under that load: following after %.1f s", time.Since(began).Seconds())
	f := &tracker{load: l, client: s.Dial(s.Nodes...)}
	t.Logf("caught up after %.1f s", f.catchUp(began).Seconds())

	var lags, revisions []float64
	stopSampling := repeat(t, func(ctx context.Context) error {
		lag, behind, err := f.sample(ctx)
		if err != nil {
			return err
		}
		lags, revisions = append(lags, lag.Seconds()), append(revisions, float64(behind))
		return proc.Wait(ctx, 100*time.Millisecond)
	})
	attached := l.stage(best.writers, s)
	stopSampling()
	t.Logf("with the standby: %s; %.2f of the best rate alone", attached, attached.rate/best.rate)
	t.Logf("lag in seconds, %d samples: %s; in the last quarter: %s", len(lags), quantiles(lags), quantiles(lags[len(lags)*3/4:]))
	t.Logf("lag in revisions: %s", quantiles(revisions))
	reported, err := s.StandbyStatus()
	tc.Must(t, err)
	t.Logf("the standby's own report: %+v", reported)

	for _, fault := range []struct {
		name   string
		inject func()
	}{
		{"kill of the standby's leader", func() { s.crash(s.Leader()) }},
		{"kill of the standby", func() { s.crash(s.Nodes...) }},
		{"leader change of the source", func() { source.moveLeader(source.follower()) }},
		{"kill of the source's leader", func() { source.crash(source.Leader()) }},
		{"kill of the source", func() { source.crash(source.Nodes...) }},
	} {
		began := time.Now()
		fault.inject()
		restarted := time.Since(began)
		f.client.ActiveConnection().ResetConnectBackoff()
		t.Logf("%s: ready after %.1f s, caught up after %.1f s", fault.name, restarted.Seconds(), f.catchUp(began).Seconds())
	}
	stop()
	s.catchUp()
	s.promoteNow("--dry-run").Succeeds()

	// The database has grown since the first stages, so this is the fairer comparison.
	tc.Must(t, s.Kill())
	stop = l.start(best.writers)
	t.Log("etcd alone again:", l.stage(best.writers, nil))
	stop()
}

// load is a closed loop of puts.
type load struct {
	source  *cluster
	clients []*clientv3.Client
	// acknowledged and failed count puts; revision is that of a recently acknowledged one.
	acknowledged, failed, revision atomic.Int64
}

func newLoad(source *cluster) *load {
	l := &load{source: source}
	for range 8 {
		l.clients = append(l.clients, source.Dial(source.Nodes...))
	}
	return l
}

func (l *load) start(writers int) (stop func()) {
	ctx, cancel := context.WithCancel(l.source.T.Context())
	var running sync.WaitGroup
	for i := range writers {
		running.Go(func() {
			random, value := rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}), make([]byte, *measureLen)
			for ctx.Err() == nil {
				_, _ = random.Read(value) // it cannot fail
				resp, err := l.clients[i%len(l.clients)].Put(ctx, fmt.Sprintf("/load/%08d", random.Uint64()%uint64(*measureKeys)), string(value))
				if err == nil {
					l.acknowledged.Add(1)
					l.revision.Store(resp.Header.Revision)
				} else if proc.Wait(ctx, 50*time.Millisecond) == nil {
					l.failed.Add(1)
				}
			}
		})
	}
	stop = func() { cancel(); running.Wait() }
	l.source.T.Cleanup(stop)
	return stop
}

// stage is a measured stretch of load. CPU is in cores, summed over a cluster's members.
type stage struct {
	writers                     int
	failed                      int64
	rate, sourceCPU, standbyCPU float64
}

func (s stage) String() string {
	text := fmt.Sprintf("%d writers, %.0f puts/s, %d failed; etcd %.2f cores (%.0f µs per put)", s.writers, s.rate, s.failed, s.sourceCPU, 1e6*s.sourceCPU/s.rate)
	if s.standbyCPU > 0 {
		text += fmt.Sprintf(", standby %.2f cores (%.0f µs per put)", s.standbyCPU, 1e6*s.standbyCPU/s.rate)
	}
	return text
}

func (l *load) stage(writers int, s *standby) stage {
	read := func() stage {
		totals := stage{failed: l.failed.Load(), rate: float64(l.acknowledged.Load()), sourceCPU: l.source.CPU().Seconds()}
		if s != nil {
			totals.standbyCPU = s.CPU().Seconds()
		}
		return totals
	}
	before, began := read(), time.Now()
	tc.Must(l.source.T, proc.Wait(l.source.T.Context(), *measure))
	after, seconds := read(), time.Since(began).Seconds()
	return stage{
		writers: writers, failed: after.failed - before.failed, rate: (after.rate - before.rate) / seconds,
		sourceCPU: (after.sourceCPU - before.sourceCPU) / seconds, standbyCPU: (after.standbyCPU - before.standbyCPU) / seconds,
	}
}

// tracker measures the lag as a client sees it, without the standby's own figures.
type tracker struct {
	load   *load
	client *clientv3.Client
}

// sample returns how long the standby takes to show the last acknowledged revision, and how far behind it was.
func (f *tracker) sample(ctx context.Context) (lag time.Duration, behind int64, err error) {
	target, began := f.load.revision.Load(), time.Now()
	ctx, cancel := context.WithTimeout(ctx, *measureWait)
	defer cancel()
	var reached int64
	if proc.Poll(ctx, 10*time.Millisecond, func() (bool, error) {
		if resp, err := f.client.Get(ctx, "a", clientv3.WithSerializable()); err == nil { // members restart
			reached = resp.Header.Revision
			behind = max(behind, target-reached)
		}
		return reached >= target, nil
	}) != nil {
		return 0, 0, fmt.Errorf("the standby has not caught up: it is at revision %d, and etcd at %d", reached, f.load.revision.Load())
	}
	return time.Since(began), behind, nil
}

// catchUp returns the time from began until the source takes writes and the standby is within a second of it.
func (f *tracker) catchUp(began time.Time) time.Duration {
	t := f.load.source.T
	t.Helper()
	ctx, before := tc.Within(t, *measureWait), f.load.revision.Load()
	tc.Must(t, proc.Poll(ctx, 10*time.Millisecond, func() (bool, error) {
		if f.load.revision.Load() <= before {
			return false, nil
		}
		lag, _, err := f.sample(ctx)
		return lag < time.Second, err
	}))
	return time.Since(began)
}

func quantiles(values []float64) string {
	sorted := slices.Sorted(slices.Values(values))
	at := func(q float64) float64 { return sorted[int(math.Ceil(q*float64(len(sorted))))-1] }
	return fmt.Sprintf("median %.3f, p99 %.3f, max %.3f", at(0.5), at(0.99), at(1))
}
