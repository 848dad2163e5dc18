//go:build linux

package testcluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
)

// LeaseTTL is for the leases of a load, in seconds. It is far shorter than a test, so that lost renewals show.
const LeaseTTL = 15

// Load writes keys and keeps leases alive. Every key is written once, with itself as the value, so the stored keys
// determine the only correct events.
type Load struct {
	// Base is the revision before the first write. Verify checks the Watchers, which must start right after it.
	Base     int64
	Watchers []*Watcher
	// Leases and Writers list what KeepAlive and Start were given.
	Leases  []clientv3.LeaseID
	Writers []*Writer
	// MayBeRetired permits refused renewals, as after a loss of writes.
	MayBeRetired atomic.Bool

	t               *testing.T
	bounds          Bounds
	writing         context.Context
	stop            context.CancelFunc
	writers, others sync.WaitGroup

	mu       sync.Mutex // guards the fields below, and the writers' results
	revision int64
	pause    time.Duration
	failures []Failure
}

// Writer puts a new key below each of its prefixes, in one transaction. The prefixes must ascend, so that its events
// are in key order.
type Writer struct {
	Client            *clientv3.Client
	Prefixes          []string
	Interval, Timeout time.Duration
	// One write in LeaseEvery uses the next of Leases, if there are any.
	Leases     []clientv3.LeaseID
	LeaseEvery int

	writes  []write
	lastAck time.Time
}

type write struct {
	keys  []string
	lease clientv3.LeaseID
	began time.Time
	rev   int64 // 0 without an acknowledgement
}

// Failure is a failed request of a load. Writer is nil unless it was a write.
type Failure struct {
	Writer *Writer
	Began  time.Time
	Err    error
}

func (f Failure) String() string { return f.Err.Error() }

// NewLoad returns a load that has nothing to do yet. It ends with the test.
func NewLoad(t *testing.T, bounds Bounds) *Load {
	l := &Load{t: t, bounds: bounds}
	l.writing, l.stop = context.WithCancel(t.Context())
	t.Cleanup(func() { l.Stop(); l.others.Wait() })
	return l
}

// NewLoad returns a load with the cluster's test and bounds.
func (c *Cluster) NewLoad() *Load { return NewLoad(c.T, c.Bounds) }

// Stop ends the writers after their current writes.
func (l *Load) Stop() {
	l.stop()
	l.writers.Wait()
}

// send records the failure of a request.
func (l *Load) send(w *Writer, timeout time.Duration, request func(context.Context) error) {
	ctx, cancel := context.WithTimeout(l.t.Context(), timeout)
	defer cancel()
	began := time.Now()
	if err := request(ctx); err != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.failures = append(l.failures, Failure{w, began, err})
	}
}

// Repeat sends a request again and again until the test ends.
func (l *Load) Repeat(interval, timeout time.Duration, request func(context.Context) error) {
	l.others.Go(func() {
		for proc.Wait(l.t.Context(), interval) == nil {
			l.send(nil, timeout, request)
		}
	})
}

// KeepAlive renews a lease, which must then never end.
func (l *Load) KeepAlive(client *clientv3.Client, id clientv3.LeaseID) {
	l.Leases = append(l.Leases, id)
	lost := sync.OnceFunc(func() { l.t.Errorf("lease %x ended although it was kept alive", id) })
	l.Repeat(time.Second, 2*time.Second, func(ctx context.Context) error {
		_, err := client.KeepAliveOnce(ctx, id)
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			if l.MayBeRetired.Load() {
				return nil
			}
			lost()
		}
		return err
	})
}

// Start runs a writer. Its keys begin with a prefix and "load/".
func (l *Load) Start(w *Writer) {
	id := len(l.Writers)
	l.Writers, w.lastAck = append(l.Writers, w), time.Now()
	l.writers.Go(func() {
		for seq := 0; proc.Wait(l.writing, w.Interval) == nil; seq++ {
			l.send(w, w.Timeout, func(ctx context.Context) error { return l.write(ctx, w, id, seq) })
		}
	})
}

func (l *Load) write(ctx context.Context, w *Writer, id, seq int) error {
	x := write{began: time.Now()}
	if len(w.Leases) > 0 && seq%w.LeaseEvery == 0 {
		x.lease = w.Leases[seq/w.LeaseEvery%len(w.Leases)]
	}
	var puts []clientv3.Op
	for _, prefix := range w.Prefixes {
		key := fmt.Sprintf("%sload/%d/%06d", prefix, id, seq)
		x.keys, puts = append(x.keys, key), append(puts, clientv3.OpPut(key, key, clientv3.WithLease(x.lease)))
	}
	resp, err := w.Client.Txn(ctx).Then(puts...).Commit()
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		x.rev, l.revision = resp.Header.Revision, max(l.revision, resp.Header.Revision)
		l.pause, w.lastAck = max(l.pause, time.Since(w.lastAck)), time.Now()
	}
	w.writes = append(w.writes, x)
	return err
}

// AwaitWrites waits until each writer has had n new writes acknowledged, and returns the highest acknowledged revision.
func (l *Load) AwaitWrites(when string, n int, writers []*Writer) (rev int64) {
	l.t.Helper()
	since := time.Now()
	l.bounds.Eventually(l.t, "writes "+when, func(context.Context) error {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, w := range writers {
			acked := 0
			for _, x := range w.writes {
				if x.rev != 0 && x.began.After(since) {
					acked++
				}
			}
			if acked < n {
				return fmt.Errorf("the writer of %q has %d of %d; the last failures are %v", w.Prefixes, acked, n, l.failures[max(len(l.failures)-5, 0):])
			}
		}
		rev = l.revision
		return nil
	})
	return rev
}

// TakePause returns the longest time that one writer went without an acknowledgement since the last call.
func (l *Load) TakePause() (pause time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	pause, l.pause = l.pause, 0
	return pause
}

// Failures returns all failed requests so far.
func (l *Load) Failures() []Failure {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.failures)
}
