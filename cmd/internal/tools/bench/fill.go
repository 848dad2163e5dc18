package bench

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	fillBatch       = 100     // keys a transaction, below every store's limit
	fillBytes       = 1 << 19 // values a transaction, likewise
	fillConcurrent  = 32
	fillConnections = 8
)

// fill writes the key space, unless all of it is there.
func fill(ctx context.Context, conns []*clientv3.Client, l *Load, progress func(Progress)) error {
	k := &l.Keys
	resp, err := conns[0].Get(ctx, k.Key(0), clientv3.WithRange(k.end(k.Space)), clientv3.WithCountOnly())
	if err != nil {
		return fmt.Errorf("counting the keys that are there: %w", err)
	}
	if resp.Count >= k.Space {
		return nil
	}
	return fillAll(ctx, conns, l, progress)
}

// fillAll writes each key of the space once, in transactions of neighbours.
func fillAll(ctx context.Context, conns []*clientv3.Client, l *Load, progress func(Progress)) error {
	k := &l.Keys
	batch := int64(min(fillBatch, max(fillBytes/l.ValueSize, 1)))
	batches := (k.Space + batch - 1) / batch
	err := bulkWrite(ctx, conns, batches, progress, func(ctx context.Context, conn *clientv3.Client, n int64) error {
		rng := newRand()
		var ops []clientv3.Op
		for key := n * batch; key < min((n+1)*batch, k.Space); key++ {
			ops = append(ops, clientv3.OpPut(k.Key(key), l.value(rng, 0)))
		}
		_, err := conn.Txn(ctx).Then(ops...).Commit()
		return err
	})
	if err != nil {
		return fmt.Errorf("writing the key space: %w", err)
	}
	return nil
}

// bulkWrite sends numbered batches in scattered order, so that all regions work. It reports retries as failures.
func bulkWrite(ctx context.Context, conns []*clientv3.Client, batches int64, progress func(Progress), send func(context.Context, *clientv3.Client, int64) error) error {
	var failed atomic.Int64
	var mu sync.Mutex // progress is for one goroutine
	return Each(ctx, fillConcurrent, batches, func(ctx context.Context, worker int, n int64) error {
		err := Retry(ctx, &failed, func(ctx context.Context) error { return send(ctx, conns[worker%len(conns)], scatter(n, batches)) })
		if progress != nil {
			mu.Lock()
			defer mu.Unlock()
			progress(Progress{Phase: PhaseFill, Done: float64(n+1) / float64(batches), Failed: failed.Swap(0)})
		}
		return err
	})
}

// Fill writes each key of the load's key space once, whether it is there or not.
func Fill(ctx context.Context, target Target, load Load, progress func(Progress)) error {
	load.Defaults()
	if err := load.Validate(); err != nil {
		return err
	}
	conns, err := target.Dial(ctx, fillConnections)
	if err != nil {
		return err
	}
	defer CloseAll(conns)
	return fillAll(ctx, conns, &load, progress)
}
