package store

import (
	"context"
	"errors"
	"sync"

	"braid/cmd/internal/base/task"
	"braid/mvcc"
)

var errDefragStopped = errors.New("defragmentation stopped with the node")

// defragRun is one defragmentation, which returns the space of a compaction at floor.
type defragRun struct {
	floor mvcc.Revision
	done  chan struct{}
	err   error // set before done is closed
}

// defragQueue runs defragmentations apart from their requests. As in etcd, one goes on when its client leaves. At most one
// runs and one waits, however often a client repeats its request.
type defragQueue struct {
	wake    chan struct{}
	stopped chan struct{}

	mu            sync.Mutex
	running, next *defragRun
}

func newDefragQueue() *defragQueue {
	return &defragQueue{wake: make(chan struct{}, 1), stopped: make(chan struct{})}
}

// join returns a defragmentation that covers a compaction at floor.
func (q *defragQueue) join(floor mvcc.Revision) *defragRun {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.running != nil && q.running.floor >= floor {
		return q.running
	}
	if q.next == nil {
		q.next = &defragRun{floor: floor, done: make(chan struct{})}
		task.Wake(q.wake)
	}
	q.next.floor = max(q.next.floor, floor)
	return q.next
}

// await returns the result of r. The end of ctx does not affect r.
func (q *defragQueue) await(ctx context.Context, r *defragRun) error {
	select {
	case <-r.done:
		return r.err
	case <-q.stopped:
		return errDefragStopped
	case <-ctx.Done():
		return ctx.Err()
	}
}

// serve runs the requested defragmentations until ctx ends.
func (q *defragQueue) serve(ctx context.Context, defragment func(context.Context, mvcc.Revision) error) {
	defer close(q.stopped)
	for {
		select {
		case <-ctx.Done():
			return
		case <-q.wake:
		}
		q.mu.Lock()
		r := q.next
		q.running, q.next = r, nil
		q.mu.Unlock()

		r.err = defragment(ctx, r.floor)
		if ctx.Err() != nil {
			return
		}
		q.mu.Lock()
		q.running = nil
		q.mu.Unlock()
		close(r.done)
	}
}
