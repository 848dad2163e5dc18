// Package task runs goroutines that end with their owner.
package task

import (
	"context"
	"sync"
	"time"

	"braid/internal/backoff"
)

// Group owns goroutines. Unlike a sync.WaitGroup it may be used while it closes, when requests from peers still arrive.
type Group struct {
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu     sync.Mutex
	closed bool
}

// NewGroup returns a group that the caller must close.
func NewGroup() *Group {
	g := &Group{}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	return g
}

// Context ends when the group closes.
func (g *Group) Context() context.Context { return g.ctx }

// Go runs a task with the group's context. After Close it drops the task, because what that uses is about to close.
func (g *Group) Go(task func(context.Context)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed {
		g.wg.Go(func() { task(g.ctx) })
	}
}

// Close cancels the tasks and waits for them.
func (g *Group) Close() {
	g.cancel()
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	g.wg.Wait()
}

// Sleep waits for d. It fails if ctx ends first, or has ended.
func Sleep(ctx context.Context, d time.Duration) error { return backoff.Sleep(ctx, d) }

// Poll waits until done reports true, asking at once and then after each pause. It fails if ctx ends first.
func Poll(ctx context.Context, pause time.Duration, done func() bool) error {
	for !done() {
		if err := Sleep(ctx, pause); err != nil {
			return err
		}
	}
	return nil
}

// Wake signals a loop through a channel with a buffer of one. It does not block.
func Wake(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
