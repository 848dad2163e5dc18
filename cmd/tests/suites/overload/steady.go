package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/tests/proc"
)

// window is the period for which a p99 is taken.
const window = 5 * time.Second

// steadyLoad puts keys all over the data at a fixed rate and reads each back, beside a watch of them all and some
// leases. It uses clientv3, so it sees only the failures that clientv3 does not repeat.
type steadyLoad struct {
	data     data
	monitor  *monitor
	client   *clientv3.Client
	stop     context.CancelFunc // of new requests
	requests sync.WaitGroup

	mu           sync.Mutex
	latencies    []latency
	failed       Failures
	acknowledged map[int64]int64 // the highest revision of each key's puts
	revisions    []int64         // of all acknowledged puts
	watched      []int64         // the revisions of the events, in their order
}

type latency struct {
	due  time.Time
	took time.Duration
}

// underLoad runs during beside a steady load through the founders. It then checks the load's writes, events and leases.
func (l *life) underLoad(ctx context.Context, during func() error) (s *steadyLoad, err error) {
	s = &steadyLoad{data: l.data, monitor: &monitor{cluster: l.cluster}, acknowledged: map[int64]int64{}}
	ctx, cancel := context.WithCancel(ctx)
	defer s.monitor.close()
	defer cancel()
	if err := s.monitor.holdLeases(ctx, l.nodes[:founders]...); err != nil {
		return nil, err
	}
	s.client = s.monitor.clients[0]
	if err := s.watch(ctx); err != nil {
		return nil, err
	}
	s.send(ctx, l.rate)
	err = during()
	s.stop()
	s.requests.Wait()
	if err != nil {
		return nil, err
	}
	return s, errors.Join(l.quotas.Enforce(false), s.verify(ctx))
}

func (s *steadyLoad) watch(ctx context.Context) error {
	responses := s.client.Watch(ctx, s.data.VolumePrefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	if created := <-responses; !created.Created {
		return fmt.Errorf("failed to create the watch: %w", errors.Join(created.Err(), ctx.Err()))
	}
	s.monitor.renewing.Go(func() {
		for resp := range responses {
			s.mu.Lock()
			for _, ev := range resp.Events {
				s.watched = append(s.watched, ev.Kv.ModRevision)
			}
			s.mu.Unlock()
		}
	})
	return nil
}

// send starts each put when it is due, whether or not earlier ones have returned, so that a pause counts in full.
func (s *steadyLoad) send(ctx context.Context, perSecond int) {
	sending, stop := context.WithCancel(ctx)
	s.stop = stop
	s.requests.Go(func() {
		for due := time.Now(); proc.Wait(sending, time.Until(due)) == nil; due = due.Add(time.Second / time.Duration(perSecond)) {
			sent := due
			s.requests.Go(func() { s.putAndGet(ctx, sent) })
		}
	})
}

func (s *steadyLoad) putAndGet(ctx context.Context, due time.Time) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	i := rand.Int64N(s.data.keys)
	value := s.data.value(i, rand.Uint64())
	put, err := s.client.Put(ctx, s.data.key(i), value)
	s.record(due, err, true)
	if err != nil {
		return
	}
	revision := put.Header.Revision
	s.mu.Lock()
	s.acknowledged[i], s.revisions = max(s.acknowledged[i], revision), append(s.revisions, revision)
	s.mu.Unlock()

	due = time.Now()
	stored, err := s.readBack(ctx, i, revision)
	if err == nil && stored.ModRevision == revision && string(stored.Value) != value {
		err = errors.New("a get returned another value than was put")
	}
	s.record(due, err, false)
}

func (s *steadyLoad) readBack(ctx context.Context, i, revision int64) (*mvccpb.KeyValue, error) {
	resp, err := s.client.Get(ctx, s.data.key(i))
	if err != nil {
		return nil, err
	}
	if len(resp.Kvs) == 0 || resp.Kvs[0].ModRevision < revision {
		return nil, errors.New("a get missed an acknowledged put")
	}
	return resp.Kvs[0], nil
}

// record keeps a failed request's time too, so that failing cannot improve a latency.
func (s *steadyLoad) record(due time.Time, err error, write bool) {
	took := time.Since(due)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.latencies = append(s.latencies, latency{due, took})
	if err != nil {
		s.failed.add(err, write)
	}
}

// verify counts lost leases as failures. A lost write or event is an error.
func (s *steadyLoad) verify(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	lost, err := s.monitor.countLost(ctx)
	if err != nil {
		return err
	}
	for range lost {
		s.failed.add(errors.New("a lease was lost"), false)
	}
	var readers errgroup.Group
	readers.SetLimit(32)
	for i, revision := range s.acknowledged {
		readers.Go(func() error {
			_, err := s.readBack(ctx, i, revision)
			return err
		})
	}
	return errors.Join(readers.Wait(), insist(ctx, s.checkEvents))
}

func (s *steadyLoad) checkEvents() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := 1; i < len(s.watched); i++ {
		if s.watched[i] <= s.watched[i-1] { // each put has a revision of its own
			return fmt.Errorf("the watch got revision %d after %d", s.watched[i], s.watched[i-1])
		}
	}
	for _, revision := range s.revisions {
		if _, found := slices.BinarySearch(s.watched, revision); !found {
			return fmt.Errorf("the watch lacks revision %d", revision)
		}
	}
	return nil
}

// windowP99s returns the p99 in seconds of each window that begins in a period.
func windowP99s(latencies []latency, from, to time.Time) (p99s []float64) {
	for ; from.Before(to); from = from.Add(window) {
		var t tally
		for _, l := range latencies {
			if !l.due.Before(from) && l.due.Before(from.Add(window)) {
				t.latencies = append(t.latencies, l.took)
			}
		}
		p99s = append(p99s, t.summary().P99)
	}
	return p99s
}
