package node

import (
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
	for {
		select {
		case <-n.ctx.Done():
			return
		case <-r.wakeups[host.TaskDiscard]:
		case <-again:
		case <-reclaim.C:
			n.wg.Go(func() {
				if err := n.engine.Reclaim(n.ctx); err != nil && n.ctx.Err() == nil {
					n.log.Warn("failed to reclaim disk space", zap.Error(err))
				}
			})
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
