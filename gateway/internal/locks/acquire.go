package locks

import (
	"context"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// caller is one Lock or Campaign call. Other calls read only client and ended.
type caller struct {
	s     *Service
	value string
	// setsValue is false if the value of an existing key stays.
	setsValue bool
	// errKeyLost is the call's error if its key is deleted while it waits.
	errKeyLost error

	lease  clientv3.LeaseID
	client context.Context
	ended  chan struct{}

	claim
}

// claim is what a call knows of its key.
type claim struct {
	prefix, key    string
	createRevision int64
	written        int64 // the revision of this call's write to the key, or 0 if it knows of none
}

// newestOlder reads the key that precedes this one. router.IsRelease recognizes the read, so overload does not refuse it.
func (c claim) newestOlder(ctx context.Context, kv clientv3.KV, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	opts = append(opts, clientv3.WithMaxCreateRev(c.createRevision-1), clientv3.WithKeysOnly())
	return kv.Get(ctx, c.prefix, append(clientv3.WithLastCreate(), opts...)...)
}

// errCleanedUp means that another call with the same lease has failed, and deleted the key that both awaited.
var errCleanedUp = errors.New("locks: the key was cleaned up")

// acquire returns the header of a revision at which the caller's key exists and is the oldest (L10).
func (c *caller) acquire(ctx context.Context, lease int64) (header *pb.ResponseHeader, err error) {
	if lease != 0 {
		if err := c.s.cfg.CheckLease(ctx, lease); err != nil {
			return nil, err
		}
	}
	c.lease, err = c.s.leaseOrNew(ctx, lease)
	if err != nil {
		return nil, err
	}
	c.key = fmt.Sprintf("%s%x", c.prefix, c.lease)
	defer c.leave()
	if err := c.enter(ctx); err != nil {
		return nil, err
	}
	header, err = c.enqueue(ctx)
	cleanupCtx := c.s.cfg.ForCleanup(ctx) // before the wait, while the token still names its user
	for err == nil && header == nil {
		header, err = c.awaitTurn(ctx)
		if errors.Is(err, errCleanedUp) {
			header, err = c.reenqueue(ctx)
		}
	}
	if err == nil {
		err = ctx.Err() // the client would not learn of the grant
	}
	if err != nil && c.written != 0 {
		c.s.cleanUp(cleanupCtx, c.claim)
	}
	return header, err
}

// enter waits for the local calls of the same name whose clients have left. A client that repeats a call after a
// timeout would otherwise adopt the key before its cleanup, and hold a place that it has given up. With new leases, it
// would pile up creations, which its cancellations do not end.
func (c *caller) enter(ctx context.Context) error {
	c.client = ctx
	c.ended = make(chan struct{})
	c.s.mu.Lock()
	earlier := slices.Clone(c.s.callers[c.prefix])
	c.s.callers[c.prefix] = append(c.s.callers[c.prefix], c)
	c.s.mu.Unlock()
	for _, other := range earlier {
		if other.client.Err() == nil {
			continue
		}
		select {
		case <-other.ended:
		case <-ctx.Done():
		case <-c.s.stopping.Done():
		}
	}
	return ctx.Err()
}

func (c *caller) leave() {
	close(c.ended)
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	c.s.callers[c.prefix] = slices.DeleteFunc(c.s.callers[c.prefix], func(other *caller) bool { return other == c })
	if len(c.s.callers[c.prefix]) == 0 {
		delete(c.s.callers, c.prefix)
	}
}

// enqueue creates or adopts the key. It returns a header if that is the oldest at once.
func (c *caller) enqueue(ctx context.Context) (*pb.ResponseHeader, error) {
	for {
		// A key that is created while the member stops may leave no time for its cleanup.
		if err := c.s.stopping.Err(); err != nil {
			return nil, err
		}
		resp, err := c.create(ctx)
		if err != nil {
			return nil, err
		}
		if resp.Succeeded {
			c.createRevision, c.written = resp.Header.Revision, resp.Header.Revision
			return c.headerIfOldest(resp), nil
		}
		existing := resp.Responses[0].GetResponseRange().Kvs[0]
		c.createRevision = existing.CreateRevision
		header := c.headerIfOldest(resp)
		put, changes := c.adoption(existing)
		if header != nil && existing.Version > 1 && !changes {
			return header, nil // no cleanup can delete this key any more
		}
		resp, err = c.adopt(ctx, put)
		if err != nil {
			return nil, err
		}
		if resp.Succeeded {
			c.written = resp.Header.Revision
			return c.headerIfOldest(resp), nil
		}
		// The key was deleted between the two transactions.
	}
}

// reenqueue puts a call whose key was cleaned up at the end of the queue.
func (c *caller) reenqueue(ctx context.Context) (*pb.ResponseHeader, error) {
	header, err := c.enqueue(ctx)
	if errors.Is(err, rpctypes.ErrLeaseNotFound) {
		return nil, c.errKeyLost
	}
	return header, err
}

// create puts the key unless it exists. It outlasts the client, because only its response tells whether this call may
// delete the key (L12).
func (c *caller) create(ctx context.Context) (*clientv3.TxnResponse, error) {
	ctx, cancel := until(detach(ctx), c.s.stopped)
	defer cancel()
	return c.s.cfg.KV.Txn(ctx).If(createdAt(c.key, 0)).Then(c.put(), c.getOldest()).Else(clientv3.OpGet(c.key), c.getOldest()).Commit()
}

// adopt outlasts the client as create does. A client that has left already leaves the key to the earlier call.
func (c *caller) adopt(ctx context.Context, put clientv3.Op) (*clientv3.TxnResponse, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	ctx, cancel := until(detach(ctx), c.s.stopped)
	defer cancel()
	return c.s.cfg.KV.Txn(ctx).If(createdAt(c.key, c.createRevision)).Then(put, c.getOldest()).Commit()
}

// adoption returns the write that keeps earlier calls from deleting the key (L11), and whether it changes the value.
func (c *caller) adoption(existing *mvccpb.KeyValue) (put clientv3.Op, changes bool) {
	if c.setsValue && string(existing.Value) != c.value {
		return c.put(), true
	}
	return clientv3.OpPut(c.key, "", clientv3.WithIgnoreValue(), clientv3.WithIgnoreLease()), false
}

func (c *caller) put() clientv3.Op {
	return clientv3.OpPut(c.key, c.value, clientv3.WithLease(c.lease))
}

func (c *caller) getOldest() clientv3.Op {
	return clientv3.OpGet(c.prefix, append(clientv3.WithFirstCreate(), clientv3.WithKeysOnly())...)
}

// headerIfOldest takes a transaction whose second operation was getOldest.
func (c *caller) headerIfOldest(resp *clientv3.TxnResponse) *pb.ResponseHeader {
	if oldest := resp.Responses[1].GetResponseRange().Kvs; len(oldest) > 0 && oldest[0].CreateRevision == c.createRevision {
		return resp.Header
	}
	return nil
}

// awaitTurn waits until no older key is left. None can appear later, so the key is the oldest if it still exists.
func (c *caller) awaitTurn(ctx context.Context) (*pb.ResponseHeader, error) {
	ctx, cancel := until(ctx, c.s.stopping)
	defer cancel()
	if err := c.awaitPredecessors(ctx); err != nil {
		return nil, err
	}
	own, err := c.s.cfg.KV.Get(ctx, c.key, clientv3.WithKeysOnly())
	if err != nil {
		return nil, err
	}
	if len(own.Kvs) == 0 || own.Kvs[0].CreateRevision != c.createRevision {
		err := c.explainLoss(ctx)
		c.written = 0 // nothing is left to delete
		return nil, err
	}
	return own.Header, nil
}

// explainLoss reads the history of a deleted key. It returns errCleanedUp if a later call had adopted the key, and it
// was deleted before its turn. Otherwise it was released, or its lease has ended.
func (c *caller) explainLoss(ctx context.Context) error {
	var adopted bool
	var deletedAt int64
	err := c.s.watch(ctx, c.key, c.written, func(_ *pb.ResponseHeader, e *clientv3.Event) (bool, error) {
		if e.Type == clientv3.EventTypePut {
			adopted = true
		} else {
			deletedAt = e.Kv.ModRevision
		}
		return deletedAt != 0, nil
	})
	var older *clientv3.GetResponse
	if err == nil && adopted {
		older, err = c.newestOlder(ctx, c.s.cfg.KV, clientv3.WithRev(deletedAt))
	}
	switch {
	case err != nil && !errors.Is(err, rpctypes.ErrCompacted):
		return err
	case older != nil && len(older.Kvs) > 0:
		return errCleanedUp
	}
	return c.errKeyLost
}

func (c *caller) awaitPredecessors(ctx context.Context) error {
	deleted := func(*pb.ResponseHeader, *clientv3.Event) (bool, error) { return true, nil }
	for {
		resp, err := c.newestOlder(ctx, c.s.cfg.KV)
		if err != nil || len(resp.Kvs) == 0 {
			return err
		}
		err = c.s.watch(ctx, string(resp.Kvs[0].Key), resp.Header.Revision, deleted, clientv3.WithFilterPut())
		if err != nil && !errors.Is(err, rpctypes.ErrCompacted) {
			return err
		}
	}
}
