package large

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const (
	// steadyTimeout is twice that of the light load, since no request may fail.
	steadyTimeout = 2 * defaultTimeout
	// steadyInFlightMax bounds the suite's memory while the cluster stalls.
	steadyInFlightMax = 4096
)

// steadyLoad spreads -rate puts per second evenly over the keys, and reads each back. It repeats the rewrites of
// ageing, which the model permits.
type steadyLoad struct {
	model  model
	client *clientv3.Client
	// stop waits for the requests in flight.
	stop func()

	mu       sync.Mutex // guards the fields below until stop returns
	puts     int
	failures []tc.Failure
	// acknowledged has the highest revision of the puts of each key.
	acknowledged map[int64]int64
}

// startSteadyLoad sends each put when it is due, whether or not earlier ones have returned, so that a pause counts in full.
func (s *stage) startSteadyLoad() *steadyLoad {
	l := &steadyLoad{model: s.model, client: s.c.Dial(s.c.Nodes...), acknowledged: map[int64]int64{}}
	sending, cancel := context.WithCancel(s.ctx)
	var requests sync.WaitGroup
	l.stop = func() {
		cancel()
		requests.Wait()
	}
	slots := make(chan struct{}, steadyInFlightMax)
	requests.Go(func() {
		for next := time.Now(); sending.Err() == nil; next = next.Add(time.Second / time.Duration(*steadyRate)) {
			if proc.Wait(sending, time.Until(next)) != nil {
				return
			}
			slots <- struct{}{}
			due := next
			requests.Go(func() {
				l.putAndGet(s.ctx, due)
				<-slots
			})
		}
	})
	return l
}

func (l *steadyLoad) putAndGet(ctx context.Context, due time.Time) {
	ctx, cancel := context.WithTimeout(ctx, steadyTimeout)
	defer cancel()
	i := l.model.randomRewritten()
	put, err := l.client.Put(ctx, l.model.key(i), string(l.model.appendRewritten(nil, i)))
	var get *clientv3.GetResponse
	if err == nil {
		get, err = l.client.Get(ctx, l.model.key(i))
	}
	if err == nil {
		err = l.model.checkReadBack(i, put.Header.Revision, get.Kvs)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.puts++
	if put != nil {
		l.acknowledged[i] = max(l.acknowledged[i], put.Header.Revision)
	}
	if err != nil {
		l.failures = append(l.failures, tc.Failure{Began: due, Err: err})
	}
}

func (m model) randomRewritten() int64 {
	for {
		if i, _ := changed(rand.Int64N(m.keys / blockKeys)); m.rewritten(i) {
			return i
		}
	}
}

// checkReadBack checks a get of key i that followed its put at a revision.
func (m model) checkReadBack(i, putRevision int64, kvs []*mvccpb.KeyValue) error {
	if _, err := m.check(interval{i, i + 1}, kvs, false); err != nil {
		return wrongResult{err}
	}
	if kvs[0].ModRevision < putRevision {
		return wrongResult{fmt.Errorf("a get of %q missed the put at revision %d", m.key(i), putRevision)}
	}
	return nil
}

// verifySteadyLoad stops the load, and reads every key that it has written once more. A kill excuses failed requests,
// but no wrong result.
func (s *stage) verifySteadyLoad() {
	l := s.steady
	l.stop()
	s.note("puts of the steady load", float64(l.puts), "requests")
	s.note("failures of the steady load", float64(len(l.failures)), "requests")
	unexcused := slices.DeleteFunc(slices.Clone(l.failures), s.load.excused)
	if len(unexcused) > 0 {
		s.t.Errorf("%d requests of the steady load failed, the first at %s with: %v", len(unexcused), unexcused[0].Began.Format(time.TimeOnly), unexcused[0])
	}

	const readers = 32
	s.doing("reading the steady load's %d keys back", len(l.acknowledged))
	group, ctx := errgroup.WithContext(s.ctx)
	group.SetLimit(readers)
	for i, revision := range l.acknowledged {
		group.Go(func() error {
			resp, err := s.get(ctx, s.load.client, s.key(i))
			if err != nil {
				return err
			}
			return s.checkReadBack(i, revision, resp.Kvs)
		})
	}
	tc.Must(s.t, group.Wait())
}
