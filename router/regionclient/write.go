package regionclient

import (
	"context"
	"errors"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
	"braid/region/regionpb"
)

const (
	// releasesMax bounds the releases in flight. Further ones are dropped and their locks expire.
	releasesMax    = 256
	releaseTimeout = time.Second
	releasePause   = 100 * time.Millisecond
)

type result[T any] struct {
	value T
	err   error
}

// writeResults holds drained channels. One whose reply is outstanding is never put back.
var writeResults = sync.Pool{New: func() any { return make(chan result[*pb.TxnResponse], 1) }}

// Write implements router.Stores.
func (c *Client) Write(ctx context.Context, expired <-chan struct{}, d pdpb.Descriptor, req *regionpb.WriteRequest) (*pb.TxnResponse, error) {
	if leader, local := c.Leader(&d); !local {
		payload, err := regionpb.AppendWriteRequest(nil, req)
		if err != nil {
			return nil, err
		}
		return forward(ctx, c, &d, call{leader, rpcid.Write, payload, expired}, regionpb.DecodeWriteResponse)
	}
	ch := writeResults.Get().(chan result[*pb.TxnResponse])
	c.cfg.Local.Write(ctx, req, func(resp *pb.TxnResponse, err error) { ch <- result[*pb.TxnResponse]{resp, err} })
	select {
	case r := <-ch:
		writeResults.Put(ch)
		return r.value, r.err
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-expired:
		return nil, context.DeadlineExceeded
	}
}

// Lock implements router.Stores.
func (c *Client) Lock(ctx context.Context, d pdpb.Descriptor, req *regionpb.LockRequest) (regionpb.LockGrant, error) {
	if leader, local := c.Leader(&d); !local {
		return forward(ctx, c, &d, call{to: leader, method: rpcid.Lock, payload: regionpb.AppendLockRequest(nil, req)}, regionpb.DecodeLockResponse)
	}
	return await(ctx, func(reply func(regionpb.LockGrant, error)) { c.cfg.Local.Lock(c.cfg.Self, req, reply) })
}

// Prepare implements router.Stores.
func (c *Client) Prepare(ctx context.Context, d pdpb.Descriptor, req *regionpb.PrepareRequest) (mvcc.Revision, error) {
	if leader, local := c.Leader(&d); !local {
		return forward(ctx, c, &d, call{to: leader, method: rpcid.Prepare, payload: regionpb.AppendPrepareRequest(nil, req)}, regionpb.DecodePrepareResponse)
	}
	return await(ctx, func(reply func(mvcc.Revision, error)) { c.cfg.Local.Prepare(req, reply) })
}

// Release implements router.Stores. It retries in the background, because a lost release blocks
// other writers until the lock expires.
func (c *Client) Release(d pdpb.Descriptor, req *regionpb.ReleaseRequest) {
	leader, local := c.Leader(&d)
	if local {
		c.cfg.Local.Release(req)
		return
	}
	select {
	case c.releases <- struct{}{}:
	default:
		return
	}
	c.cfg.Go(func(ctx context.Context) {
		defer func() { <-c.releases }()
		ctx, cancel := context.WithTimeout(ctx, c.cfg.LockTime)
		defer cancel()
		payload := regionpb.AppendReleaseRequest(nil, req)
		// If the local replica becomes leader, the lock has ended with its term.
		for ; !local; leader, local = c.Leader(&d) {
			attempt, cancel := context.WithTimeout(ctx, releaseTimeout)
			_, err := c.send(attempt, call{to: leader, method: rpcid.Release, payload: payload})
			cancel()
			if err == nil {
				return
			}
			if sleep(ctx, releasePause) != nil {
				c.cfg.Logger.Debug("failed to release a lock", zap.Uint64("region", uint64(d.ID)), zap.Error(err))
				return
			}
		}
	})
}

type call struct {
	to      raftid.StoreID // 0 if no leader is known
	method  uint8
	payload []byte
	expired <-chan struct{}
}

func (c *Client) send(ctx context.Context, q call) ([]byte, error) {
	if q.to == 0 {
		return nil, regionpb.ErrorOf(regionpb.NotLeader)
	}
	return c.cfg.Network.Call(ctx, q.expired, q.to, q.method, q.payload)
}

// forward sends a request to a region's presumed leader. It follows one redirect at once, so that a
// missing or stale hint costs a round trip and not the caller's backoff.
func forward[T any](ctx context.Context, c *Client, d *pdpb.Descriptor, q call, decode func([]byte) (T, error)) (resp T, err error) {
	for redirected := false; ; redirected = true {
		data, err := c.send(ctx, q)
		if err != nil {
			return resp, err
		}
		if resp, err = decode(data); err == nil {
			return resp, nil
		}
		c.observe(d, err)
		// Locks and prepares belong to a leader's term, so their coordinator must hear of the change.
		re, ok := errors.AsType[*regionpb.Error](err)
		if redirected || q.method != rpcid.Write || !ok || re.Code != regionpb.NotLeader || !votes(d, re.Leader) || !c.reachable(re.Leader) {
			return resp, err
		}
		q.to = re.Leader
	}
}

// await starts a local request and waits for its reply.
func await[T any](ctx context.Context, start func(reply func(T, error))) (resp T, err error) {
	ch := make(chan result[T], 1)
	start(func(value T, err error) { ch <- result[T]{value, err} })
	select {
	case r := <-ch:
		return r.value, r.err
	case <-ctx.Done():
		return resp, ctx.Err()
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
