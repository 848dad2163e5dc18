package node

import (
	"context"
	"time"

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
	n.tasks.Go(func(context.Context) { r.reclaimLoop(reclaim.C) })
	for {
		select {
		case <-n.tasks.Context().Done():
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

// flushLoop flushes the engine when a replica asks for it.
func (r *regions) flushLoop() {
	for {
		select {
		case <-r.node.tasks.Context().Done():
			return
		case <-r.wakeups[host.TaskFlush]:
		}
		if err := r.Flush(); err != nil {
			r.node.fail(err)
			return
		}
	}
}
