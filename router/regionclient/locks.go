package regionclient

import (
	"context"
	"time"

	"go.uber.org/zap"

	"braid/internal/backoff"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

const (
	// noticesMax bounds the releases and renewals in flight to one store, of which an attempt sends one to each of
	// its regions at once. Further ones are dropped and their locks expire.
	noticesMax    = 16 << 10
	noticeTimeout = time.Second
	noticePause   = 100 * time.Millisecond
)

// Lock implements router.Stores. The grant names the store even after an error, since only the response may be lost.
func (c *Client) Lock(ctx context.Context, d pdpb.Descriptor, req *regionpb.LockRequest) (g regionpb.LockGrant, err error) {
	store, local := c.lockStore(&d, 0)
	if local {
		g, err = await(ctx, func(reply func(regionpb.LockGrant, error)) { c.cfg.Local.Lock(c.cfg.Self, req, reply) })
	} else {
		g, err = forward(ctx, c, &d, call{to: store, method: rpcid.Lock, payload: regionpb.AppendLockRequest(nil, req)}, regionpb.DecodeLockResponse)
	}
	g.Store = store
	return g, err
}

// lockStore returns the store that granted a lock, or the presumed leader if that is 0. A lock exists only where it
// was granted (T1), whatever the leader hint says by now.
func (c *Client) lockStore(d *pdpb.Descriptor, granter raftid.StoreID) (store raftid.StoreID, local bool) {
	if granter != 0 {
		return granter, granter == c.cfg.Self
	}
	if store, local = c.Leader(d); local {
		store = c.cfg.Self
	}
	return store, local
}

// Prepare implements router.Stores.
func (c *Client) Prepare(ctx context.Context, d pdpb.Descriptor, req *regionpb.PrepareRequest) (mvcc.Revision, error) {
	if store, local := c.lockStore(&d, req.Store); !local {
		return forward(ctx, c, &d, call{to: store, method: rpcid.Prepare, payload: regionpb.AppendPrepareRequest(nil, req)}, regionpb.DecodePrepareResponse)
	}
	return await(ctx, func(reply func(mvcc.Revision, error)) { c.cfg.Local.Prepare(req, reply) })
}

// Release implements router.Stores. It retries in the background, because a lost release blocks
// other writers until the lock expires.
func (c *Client) Release(d pdpb.Descriptor, req *regionpb.ReleaseRequest) {
	if store, local := c.lockStore(&d, req.Store); local {
		c.cfg.Local.Release(req)
	} else {
		c.notify(store, rpcid.Release, req, c.cfg.LockTime)
	}
}

// Renew implements router.Stores.
func (c *Client) Renew(d pdpb.Descriptor, req *regionpb.ReleaseRequest) {
	if store, local := c.lockStore(&d, req.Store); local {
		c.cfg.Local.Renew(req)
	} else {
		c.notify(store, rpcid.RenewLock, req, c.timeout(noticeTimeout))
	}
}

// noticeSlots returns a store's semaphore. A shared one would fill with the retries to a dead store.
func (c *Client) noticeSlots(store raftid.StoreID) chan struct{} {
	slots, ok := c.notices.Load(store)
	if !ok {
		slots, _ = c.notices.LoadOrStore(store, make(chan struct{}, noticesMax))
	}
	return slots.(chan struct{})
}

// notify sends a request about a lock in the background, until it arrives or patience has passed.
func (c *Client) notify(store raftid.StoreID, method uint8, req *regionpb.ReleaseRequest, patience time.Duration) {
	if store == 0 {
		return // nobody was asked for the lock
	}
	slots := c.noticeSlots(store)
	select {
	case slots <- struct{}{}:
	default:
		return
	}
	c.cfg.Go(func(ctx context.Context) {
		defer func() { <-slots }()
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		payload := regionpb.AppendReleaseRequest(nil, req)
		for {
			attempt, cancel := context.WithTimeout(ctx, c.timeout(noticeTimeout))
			_, err := c.send(attempt, call{to: store, method: method, payload: payload})
			cancel()
			if err == nil {
				return
			}
			if backoff.Sleep(ctx, noticePause) != nil {
				c.cfg.Logger.Debug("failed to release or renew a lock", zap.Uint64("region", uint64(req.Region)), zap.Error(err))
				return
			}
		}
	})
}
