package gateway

import (
	"context"
	"math"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/internal/backoff"
	"braid/pd/pdpb"
	"braid/router"
)

// unconfirmedMax bounds the watches of a stream that wait for one confirmation. Further requests wait too.
const unconfirmedMax = 1 << 14

// watchAccess authorizes the watches of one stream. As in etcd, a watch is created by the local settings, at once
// and without a quorum. But it outlives the local state, so the decision is confirmed in the background, and until
// then the stream gets no event that is newer than what the node had.
type watchAccess struct {
	s *Server
	// limit is the newest revision whose events may be sent without waiting.
	limit  atomic.Int64
	failed chan struct{} // closed once err is set
	err    error

	mu      sync.Mutex
	running *grantBatch // being confirmed; nil if none
	next    *grantBatch // created since; nil if none
}

// grantBatch is the watches that share a confirmation.
type grantBatch struct {
	grants    []grant
	revision  int64 // the node's when the first was created
	confirmed chan struct{}
}

// grant is a permit that was given under a fence.
type grant struct {
	permit router.Permit
	fence  pdpb.Fence
}

func newWatchAccess(s *Server) *watchAccess {
	a := &watchAccess{s: s, failed: make(chan struct{})}
	a.limit.Store(math.MaxInt64)
	return a
}

// authorize checks a new watch. ctx is the stream's.
func (a *watchAccess) authorize(ctx context.Context, check func(asks) error) error {
	revision, permit := a.s.cfg.Cluster.Revision(), a.s.permitIf(check)
	fence, err := permit(ctx, 0)
	if err != nil {
		return err
	}
	a.mu.Lock()
	if a.next == nil {
		a.next = &grantBatch{revision: revision, confirmed: make(chan struct{})}
	}
	batch := a.next
	batch.grants = append(batch.grants, grant{permit, fence})
	full := len(batch.grants) >= unconfirmedMax
	if a.running == nil {
		a.advanceLocked()
		a.s.receivers.Go(func() { a.confirmAll(ctx, batch) })
	}
	a.mu.Unlock()
	if full {
		return a.wait(ctx, batch, nil)
	}
	return nil
}

func (a *watchAccess) advanceLocked() *grantBatch {
	if a.running, a.next = a.next, nil; a.running == nil {
		a.limit.Store(math.MaxInt64)
	} else {
		a.limit.Store(a.running.revision)
	}
	return a.running
}

// confirmAll runs until no batch is left. After a failure the batch stays in place, and holds events back.
func (a *watchAccess) confirmAll(ctx context.Context, batch *grantBatch) {
	for batch != nil {
		if a.err = a.confirm(ctx, batch); a.err != nil {
			close(a.failed)
			return
		}
		close(batch.confirmed)
		a.mu.Lock()
		batch = a.advanceLocked()
		a.mu.Unlock()
	}
}

func (a *watchAccess) confirm(ctx context.Context, batch *grantBatch) error {
	fence, err := a.s.cfg.Auth.ConfirmedFence(ctx)
	for ; err != nil; fence, err = a.s.cfg.Auth.ConfirmedFence(ctx) { // overload, typically
		if err := backoff.Sleep(ctx, a.s.cfg.ElectionTimeout/10); err != nil {
			return err
		}
	}
	for _, g := range batch.grants {
		if g.fence >= fence {
			continue
		}
		if _, err := g.permit(ctx, fence); ctx.Err() != nil {
			return ctx.Err()
		} else if err != nil {
			// On this code a client creates its watches again, and is refused only those that it may not have.
			return status.Errorf(codes.Unavailable, "braid: a watch was created under outdated permissions: %s", status.Convert(toStatus(err)).Message())
		}
	}
	return nil
}

// admit returns once events up to a revision may be sent to the watches that exist. It fails when leaderless is closed.
func (a *watchAccess) admit(ctx context.Context, revision int64, leaderless <-chan struct{}) error {
	if revision <= a.limit.Load() {
		return nil
	}
	a.mu.Lock()
	last := a.next
	if last == nil {
		last = a.running
	}
	a.mu.Unlock()
	if last == nil {
		return nil
	}
	return a.wait(ctx, last, leaderless)
}

func (a *watchAccess) wait(ctx context.Context, batch *grantBatch, leaderless <-chan struct{}) error {
	select {
	case <-batch.confirmed:
		return nil
	case <-a.failed:
		return a.err
	case <-ctx.Done():
		return ctx.Err()
	case <-leaderless:
		return rpctypes.ErrGRPCNoLeader
	case <-a.s.stopping:
		return rpctypes.ErrGRPCStopped
	}
}
