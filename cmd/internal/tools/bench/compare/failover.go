package compare

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/tools/bench"
	"braid/internal/backoff"
)

// Failover is the suite that measures the pause after the leader's process is killed.
const Failover = "failover"

const (
	// failoverProbeInterval is the resolution of the result. A put that went to the dead leader may wait for its
	// timeout, so the next one does not wait for it.
	failoverProbeInterval = 20 * time.Millisecond
	// failoverMax is far beyond the elections of both systems, which have a timeout of 1 to 2 s.
	failoverMax = 30 * time.Second
	// failoverSettle lets a restarted member catch up, and take part in the next election.
	failoverSettle = 5 * time.Second
)

func failoverSuite() suite {
	return suite{data: params.failoverData, groups: []group{{delayed: true, flags: regionPerKey, stages: []stage{
		{name: Failover, about: "time from kill -9 of the leader until every region takes puts, with --cloud-sync and --cloud-round-trip", measure: failover},
	}}}}
}

func (p params) failoverData() string {
	return fmt.Sprintf("One key in each of %d regions. %s is added to every sync, and %s to a round trip between peers.", p.Regions, p.Cloud.Sync, p.Cloud.RoundTrip)
}

// failover kills etcd's leader or PD's, measures the pause, and starts the member again.
func failover(ctx context.Context, s *side) ([]value, error) {
	if s.nodes < 3 {
		return nil, errors.New("a failover needs at least 3 nodes")
	}
	if err := backoff.Sleep(ctx, failoverSettle); err != nil {
		return nil, err
	}
	conns, err := s.dial(ctx, s.nodes)
	if err != nil {
		return nil, err
	}
	defer bench.CloseAll(conns)
	if err := putEverywhere(ctx, conns, s.regionKeys()); err != nil {
		return nil, err
	}
	leaders, err := s.leadersAmong(ctx, s.state.Nodes)
	if err != nil {
		return nil, err
	}
	leader, began := leaders.main, time.Now()
	if err := s.subset(s.state.Nodes[leader]).kill(); err != nil {
		return nil, err
	}
	if err := putEverywhere(ctx, slices.Delete(slices.Clone(conns), leader, leader+1), s.regionKeys()); err != nil {
		return nil, err
	}
	pause := time.Since(began)
	return []value{{name: "kill -9 of the leader to puts in all regions", unit: "s", value: pause.Seconds()}}, s.launch(ctx)
}

// putEverywhere returns when a put of every key has succeeded. The keys are spread over the connections.
func putEverywhere(ctx context.Context, conns []*clientv3.Client, keys *bench.Keys) error {
	return bench.Each(ctx, int(keys.Space), keys.Space, func(ctx context.Context, _ int, n int64) error {
		return putUntilSuccess(ctx, conns[int(n)%len(conns)], keys.Key(n))
	})
}

func putUntilSuccess(ctx context.Context, conn *clientv3.Client, key string) error {
	var attempts sync.WaitGroup
	defer attempts.Wait()
	ctx, cancel := context.WithTimeout(ctx, failoverMax)
	defer cancel()
	tick := time.NewTicker(failoverProbeInterval)
	defer tick.Stop()
	results := make(chan error)
	attempt := func() {
		_, err := conn.Put(ctx, key, "v")
		select {
		case results <- err:
		case <-ctx.Done():
		}
	}
	attempts.Go(attempt)
	var last error
	for {
		select {
		case <-tick.C:
			attempts.Go(attempt)
		case last = <-results:
			if last == nil {
				return nil
			}
		case <-ctx.Done():
			return fmt.Errorf("failed to put %s: %w", key, errors.Join(ctx.Err(), last))
		}
	}
}
