//go:build linux

package shapes

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	tc "braid/cmd/tests/testcluster"
)

const (
	// progressPeriod is how often kube-apiserver requests progress while a read waits.
	progressPeriod = 100 * time.Millisecond
	// cacheReads gives the 99th percentile of a round six samples.
	cacheReads = 600
	// backgroundPuts a second are about the writes of 9,000 Kubernetes nodes.
	backgroundPuts = 1000
	// backgroundWriters keep that rate while puts take under 128 ms.
	backgroundWriters = 128
)

// watchCache follows a range of keys, as kube-apiserver does for each resource.
type watchCache struct {
	client *clientv3.Client
	key    string
	watch  clientv3.WatchChan
	// revision is the one through which the cache has every event.
	revision int64
}

// read returns when the cache is as new as the store was at the call. Unlike kube-apiserver, it sends its first
// progress request at once, so the time is the store's alone.
func (c *watchCache) read(ctx context.Context) error {
	current, err := c.client.Get(ctx, c.key)
	if err != nil {
		return err
	}
	again := time.NewTimer(0)
	defer again.Stop()
	for c.revision < current.Header.Revision {
		select {
		case <-again.C:
			again.Reset(progressPeriod)
			err = c.client.RequestProgress(ctx)
		case resp := <-c.watch:
			err = c.apply(resp)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *watchCache) apply(resp clientv3.WatchResponse) error {
	if resp.IsProgressNotify() {
		c.revision = max(c.revision, resp.Header.Revision)
		return nil
	}
	if len(resp.Events) == 0 {
		return fmt.Errorf("the watch ended: %+v", resp)
	}
	for _, event := range resp.Events {
		if event.Kv.ModRevision <= c.revision {
			return fmt.Errorf("got an event at revision %d after progress to %d", event.Kv.ModRevision, c.revision)
		}
		c.revision = event.Kv.ModRevision // each put has its own
	}
	return nil
}

// putSteadily writes to all regions until ctx ends.
func (s *store) putSteadily(ctx context.Context, group *errgroup.Group) {
	limiter := rate.NewLimiter(backgroundPuts, workers) // the burst makes up for late timers
	clients := s.clients()
	for w := range backgroundWriters {
		group.Go(func() error {
			for limiter.Wait(ctx) == nil {
				_, err := clients[w%len(clients)].Put(ctx, spread(w, backgroundWriters)+"busy", value(w, 1000))
				if err != nil && ctx.Err() == nil {
					return err
				}
			}
			return nil
		})
	}
}

// cacheWaits returns the sorted times of consistent reads during writes, from a cache on each node in turn.
func (s *store) cacheWaits(from, to string) (waits []time.Duration) {
	writing, stop := context.WithCancel(s.T.Context())
	var writers errgroup.Group
	first, started := s.revision(), time.Now()
	s.putSteadily(writing, &writers)
	defer func() {
		stop()
		tc.Must(s.T, writers.Wait())
		s.T.Logf("%s took %.0f puts/s", filepath.Base(s.Bin), float64(s.revision()-first)/time.Since(started).Seconds())
	}()
	for _, client := range s.clients() {
		ctx, cancel := context.WithCancel(bounds.Context(s.T))
		events := tc.Value(watch(ctx, client, from, clientv3.WithRange(to), clientv3.WithPrevKV()))(s.T)
		cache := watchCache{client: client, key: from, watch: events}
		for range scaled(cacheReads / len(s.entries)) {
			began := time.Now()
			tc.Must(s.T, cache.read(ctx))
			waits = append(waits, time.Since(began))
		}
		cancel()
	}
	slices.Sort(waits)
	return waits
}

// Kubernetes serves consistent gets and lists from its watch cache, once that has reached the store's revision.
// These rows are elapsed times, and have no target.
func TestCacheRead(t *testing.T) {
	braid, etcd := startBoth(t)
	stores := []*store{braid, etcd}
	for _, watched := range []struct{ name, from, to string }{
		{"a quiet prefix", slot(0) + "quiet/", slot(0) + "quiet0"},
		{"half of the busy regions", slot(0), slot(slots / 2)},
	} {
		var p99 [2][]time.Duration
		p50 := medians(len(stores), func(i int) time.Duration {
			waits := stores[i].cacheWaits(watched.from, watched.to)
			p99[i] = append(p99[i], waits[len(waits)*99/100])
			return waits[len(waits)/2]
		})
		report(t, row{"cache read, median wait", watched.name, "etcd", p50[0], p50[1], 0})
		report(t, row{"cache read, p99 wait", watched.name, "etcd", median(p99[0]), median(p99[1]), 0})
	}
}
