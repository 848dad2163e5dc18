// Package coalesce lets concurrent callers share a call. Requests with one key run one batch at a time, and those that
// arrive meanwhile form the next. A batch never starts before its requests have arrived, so its result is as fresh as
// that of a call of their own. It runs on the goroutine of one of its callers.
package coalesce

import (
	"context"
	"runtime"
	"sync"
)

// BatchMax bounds the items of a batch. Further ones start another. It is large enough to make a call's fixed cost
// negligible, and small enough for a call of a few milliseconds.
const BatchMax = 4096

// Group coalesces calls by key. The zero value is ready for use.
type Group[Key comparable, Item, Result any] struct {
	mu     sync.Mutex
	queues map[Key]*queue[Item, Result]
}

type queue[Item, Result any] struct {
	turn chan struct{} // full while a batch runs
	// Guarded by Group.mu.
	open    *batch[Item, Result]
	callers int
}

type batch[Item, Result any] struct {
	items  []Item        // guarded by Group.mu while the batch is open
	done   chan struct{} // closed once result and err are set
	result Result
	err    error
}

// Do adds up to BatchMax items to a batch, and returns that batch's result, which the caller must not change. All
// callers with one key must pass equivalent functions. If the caller that runs a batch gives up, another repeats it.
func (g *Group[Key, Item, Result]) Do(ctx context.Context, key Key, items []Item, run func(context.Context, []Item) (Result, error)) (none Result, err error) {
	q, b := g.join(key, items)
	defer g.leave(key, q)
	select {
	case q.turn <- struct{}{}:
		defer func() { <-q.turn }()
	case <-b.done:
	case <-ctx.Done():
		return none, ctx.Err()
	}
	select {
	case <-b.done:
		return b.result, b.err
	default:
	}
	// A local read does not block, so on a busy core no other caller would run in time to join.
	runtime.Gosched()
	result, err := run(ctx, g.seal(q, b))
	if err != nil && ctx.Err() != nil {
		return none, err
	}
	b.result, b.err = result, err
	close(b.done)
	return result, err
}

func (g *Group[Key, Item, Result]) join(key Key, items []Item) (*queue[Item, Result], *batch[Item, Result]) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.queues == nil {
		g.queues = map[Key]*queue[Item, Result]{}
	}
	q := g.queues[key]
	if q == nil {
		q = &queue[Item, Result]{turn: make(chan struct{}, 1)}
		g.queues[key] = q
	}
	if q.open == nil || len(q.open.items)+len(items) > BatchMax {
		q.open = &batch[Item, Result]{done: make(chan struct{})}
	}
	q.open.items = append(q.open.items, items...)
	q.callers++
	return q, q.open
}

func (g *Group[Key, Item, Result]) seal(q *queue[Item, Result], b *batch[Item, Result]) []Item {
	g.mu.Lock()
	defer g.mu.Unlock()
	if q.open == b {
		q.open = nil
	}
	return b.items
}

func (g *Group[Key, Item, Result]) leave(key Key, q *queue[Item, Result]) {
	g.mu.Lock()
	defer g.mu.Unlock()
	q.callers--
	if q.callers == 0 {
		delete(g.queues, key)
	}
}
