//go:build linux

package shapes

import (
	"context"
	"errors"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"
)

var (
	queueHead = shape{"head of an empty queue", 3000, nil, get("queue/", 0, clientv3.WithFirstKey()...)}
	queue     = shape{"queue", 640, nil, func(_ context.Context, w *worker, i int) error {
		q := recipe.NewQueue(w.Client, w.prefix+"queue")
		return dequeue(q.Enqueue(fmt.Sprint(i)), q.Dequeue, i)
	}}
	mutex = shape{"mutex", 320, nil, inSession(func(ctx context.Context, w *worker, s *concurrency.Session) error {
		return lock(ctx, s, w.prefix)
	})}
)

var recipeShapes = []shape{
	queueHead, queue, mutex,
	{"contended mutex", 160, nil, inSession(func(ctx context.Context, _ *worker, s *concurrency.Session) error {
		return lock(ctx, s, slot(0))
	})},
	{"read-write mutex", 240, nil, inSession(func(_ context.Context, w *worker, s *concurrency.Session) error {
		m := recipe.NewRWMutex(s, w.prefix+"lock")
		if err := m.Lock(); err != nil {
			return err
		}
		return m.Unlock()
	})},
	{"election", 240, nil, inSession(func(ctx context.Context, w *worker, s *concurrency.Session) error {
		e := concurrency.NewElection(s, w.prefix+"election")
		return errors.Join(e.Campaign(ctx, "a"), e.Proclaim(ctx, "b"), e.Resign(ctx))
	})},
	{"priority queue", 400, nil, func(_ context.Context, w *worker, i int) error {
		q := recipe.NewPriorityQueue(w.Client, w.prefix+"queue")
		return dequeue(q.Enqueue(fmt.Sprint(i), uint16(i%3)), q.Dequeue, i)
	}},
	{"barrier", 640, nil, func(_ context.Context, w *worker, _ int) error {
		b := recipe.NewBarrier(w.Client, w.prefix+"absent")
		return errors.Join(b.Hold(), b.Release(), b.Wait())
	}},
	{"double barrier", 160, nil, inSession(func(_ context.Context, w *worker, s *concurrency.Session) error {
		b := recipe.NewDoubleBarrier(s, w.prefix+"barrier", 1)
		if err := b.Enter(); err != nil {
			return err
		}
		return b.Leave()
	})},
	{"software transactional memory", 800, nil, func(ctx context.Context, w *worker, _ int) error {
		_, err := concurrency.NewSTM(w.Client, func(m concurrency.STM) error {
			counter, own := m.Get(w.prefix+"counter"), m.Get(w.prefix+"own")
			m.Put(w.prefix+"counter", own)
			m.Put(w.prefix+"own", counter)
			return nil
		}, concurrency.WithAbortContext(ctx))
		return err
	}},
}

// inSession gives each operation a new session, and so a new key, as short-lived programs do.
func inSession(do func(context.Context, *worker, *concurrency.Session) error) func(context.Context, *worker, int) error {
	return func(ctx context.Context, w *worker, _ int) error {
		s, err := concurrency.NewSession(w.Client, concurrency.WithContext(ctx))
		if err != nil {
			return err
		}
		return errors.Join(do(ctx, w, s), s.Close())
	}
}

func lock(ctx context.Context, s *concurrency.Session, prefix string) error {
	m := concurrency.NewMutex(s, prefix+"lock")
	return errors.Join(m.Lock(ctx), m.Unlock(ctx))
}

func dequeue(enqueued error, take func() (string, error), want int) error {
	if enqueued != nil {
		return enqueued
	}
	got, err := take()
	if err == nil && got != fmt.Sprint(want) {
		return fmt.Errorf("dequeued %q, want %d", got, want)
	}
	return err
}
