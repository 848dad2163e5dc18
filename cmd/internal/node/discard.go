package node

import (
	"context"
	"time"

	"go.uber.org/zap"

	"braid/region/host"
)

const (
	discardRetry = 20 * time.Millisecond
	// reclaimDelay lets replicas that leave together share one rewrite of the engine's files.
	reclaimDelay = time.Second
)

// discardLoop drops the data of removed replicas and reclaims its disk space.
func (r *regions) discardLoop() {
	n := r.node
	var again <-chan time.Time
	reclaim := time.NewTimer(reclaimDelay) // a restart may have interrupted it
	defer reclaim.Stop()
	n.wg.Go(func() { r.reclaimLoop(reclaim.C) })
	for {
		select {
		case <-n.ctx.Done():
			return
		case <-r.wakeups[host.TaskDiscard]:
		case <-again:
		}
		dropped, err := r.Discard()
		if err != nil {
			n.fail(err)
			return
		}
		if dropped {
			reclaim.Reset(reclaimDelay)
		}
		if r.Busy() {
			again = time.After(discardRetry)
		}
	}
}

type defragRequest struct {
	ctx  context.Context
	done chan error
}

// reclaimLoop runs one rewrite at a time. Unlike a request handler, it ends before the engine is closed.
func (r *regions) reclaimLoop(due <-chan time.Time) {
	n := r.node
	for {
		select {
		case <-n.ctx.Done():
			return
		case <-due:
			if err := n.engine.Reclaim(n.ctx); err != nil && n.ctx.Err() == nil {
				n.log.Warn("failed to reclaim disk space", zap.Error(err))
			}
		case q := <-r.defrags:
			began := time.Now()
			n.log.Info("defragmenting")
			err := n.engine.ReclaimAll(q.ctx) // a stopping gateway cancels its requests
			n.log.Info("finished defragmenting", zap.Duration("took", time.Since(began)), zap.Error(err))
			q.done <- err
		}
	}
}

// defragment returns the disk space of all dropped replicas, however small they were.
func (r *regions) defragment(ctx context.Context) error {
	q := defragRequest{ctx, make(chan error, 1)}
	select {
	case r.defrags <- q:
		return <-q.done
	case <-ctx.Done():
		return ctx.Err()
	}
}

// flushLoop flushes the engine when a replica asks for it.
func (r *regions) flushLoop() {
	for {
		select {
		case <-r.node.ctx.Done():
			return
		case <-r.wakeups[host.TaskFlush]:
		}
		if err := r.Flush(); err != nil {
			r.node.fail(err)
			return
		}
	}
}
