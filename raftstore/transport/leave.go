package transport

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"braid/internal/raftid"
)

// methodLeave is the transport's own call: the caller is about to stop.
const methodLeave Method = 0

// Leave asks the peers to stop sending calls of the Config.Linger method, and waits until those in flight have
// their responses. Otherwise a write that reaches this store as it closes has an unknown outcome, although the
// store no longer leads and would have redirected it. Unless the stop is planned, the peers warn of it as of a crash.
func (t *Transport) Leave(ctx context.Context, planned bool) error {
	var failure []byte // release 0.9 sends no payload, and ignores this one
	if !planned {
		failure = []byte{1}
	}
	var calls sync.WaitGroup
	var mu sync.Mutex
	var failed error
	for id := range *t.peers.Load() {
		calls.Go(func() {
			_, err := t.Call(ctx, id, methodLeave, failure)
			// A call that was not sent went to a peer that is down. One that stops too may end without a response.
			if ce, ok := errors.AsType[*CallError](err); ok && ce.Sent && !t.Stopping(id) {
				mu.Lock()
				defer mu.Unlock()
				failed = errors.Join(failed, fmt.Errorf("store %s: %w", id, err))
			}
		})
	}
	calls.Wait()
	return failed
}

func (t *Transport) serveLeave(_ context.Context, from raftid.StoreID, failure []byte, reply func([]byte, error)) {
	p := t.peer(from)
	if p == nil {
		reply(nil, nil)
		return
	}
	if len(failure) == 0 {
		p.claim.absence.announce(time.Now(), t.cfg.DownAfter)
	}
	q := p.calls
	q.mu.Lock()
	defer q.mu.Unlock()
	// The next process clears this. It also expires, in case a paused store reads the call only after that.
	q.leavingUntil = time.Now().Add(5 * t.cfg.DownAfter)
	q.drained = func() { reply(nil, nil) }
	q.checkDrained()
}

// checkDrained runs under the queue's lock.
func (q *callQueue) checkDrained() {
	if q.drained != nil && q.linger.open == 0 {
		q.drained()
		q.drained = nil
	}
}
