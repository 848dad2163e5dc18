package regionclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
)

const (
	// readTimeout bounds the wait for the first remote replica, which may be partitioned from the order
	// while others are complete. It doubles after each timeout, in case all of them are behind.
	readTimeout = time.Second
	// localTimeout bounds the wait for the local voter, which may need a snapshot, if there is a peer to ask.
	localTimeout = 500 * time.Millisecond
	// avoidSlowFor is how long a store that timed out is asked last.
	avoidSlowFor = 5 * time.Second
	// readsPerSeed is how many reads of single keys prefer the same stores.
	readsPerSeed = 128
)

var (
	errNotComplete = regionpb.ErrorOf(regionpb.NotComplete)
	errAbandoned   = regionpb.ErrorOf(regionpb.Abandoned)
	errSlow        = fmt.Errorf("%w: the replica was too slow", errNotComplete)
)

// Read implements router.Stores.
func (c *Client) Read(ctx context.Context, d pdpb.Descriptor, req *regionpb.ReadRequest) (resp *regionpb.ReadResponse, err error) {
	local, wait := c.readsLocally(&d), waiter(nil)
	switch {
	case !local:
	case !slices.ContainsFunc(d.Peers, func(p pdpb.Peer) bool { return c.reachable(p.Store) }):
		wait = c.cfg.Local.Read
	case !c.isSlow(c.cfg.Self) && (c.cfg.CaughtUp == nil || c.cfg.CaughtUp()):
		wait = c.waitBriefly
	}
	resp, err = c.readLocal(ctx, req, wait)
	behind := local && (errors.Is(err, errSlow) || wait == nil && errors.Is(err, errNotComplete))
	if _, refused := errors.AsType[*regionpb.Error](err); !refused || !tryAnother(err) {
		return resp, err
	}
	payload := regionpb.AppendReadRequest(nil, req)
	timeout := c.timeout(readTimeout)
	stores, _ := c.readOrder(&d, c.readSeed(&d, req))
	for _, store := range stores {
		var data []byte
		q, long := call{to: store, method: rpcid.Read, payload: payload}, mayTakeLong(req)
		if long {
			data, err = c.callLong(ctx, q, req, timeout)
		} else {
			data, err = c.callReplica(ctx, q, timeout)
		}
		if err == nil {
			if resp, err = regionpb.DecodeReadResponse(data); err == nil && long {
				router.Progress(ctx)
			}
		} else if errors.Is(err, errSlow) {
			timeout *= 2
		}
		if !tryAnother(err) || ctx.Err() != nil {
			break
		}
	}
	if behind && tryAnother(err) && ctx.Err() == nil { // the peers are no better
		return c.readLocal(ctx, req, c.waitBriefly)
	}
	return resp, err
}

// waiter reads the local replica once it is resolved.
type waiter func(context.Context, *regionpb.ReadRequest) (*regionpb.ReadResponse, error)

// waitBriefly is a waiter that fails with errSlow after localTimeout. For a while, reads of other regions then do not
// wait either, or a range over many lagging regions would time out.
func (c *Client) waitBriefly(ctx context.Context, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if resp, err := c.cfg.Local.TryRead(req); !errors.Is(err, errNotComplete) {
		return resp, err // most reads need no timer
	}
	limited, cancel := context.WithTimeout(ctx, localTimeout)
	defer cancel()
	resp, err := c.cfg.Local.Read(limited, req)
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		c.slow.Store(c.cfg.Self, time.Now())
		return nil, errSlow
	}
	return resp, err
}

// readsLocally reports whether reads should wait for the local replica. A learner may be far
// behind, and a removed replica never catches up.
func (c *Client) readsLocally(d *pdpb.Descriptor) bool {
	return votes(d, c.cfg.Self) && c.cfg.Local.Epoch(d.ID) != 0
}

// readOrder returns the reachable peers, and how many precede the learners and slow stores. Voters are ranked by a
// hash of their store, this store and the seed, so reads with one seed go to few stores and share messages.
func (c *Client) readOrder(d *pdpb.Descriptor, seed uint64) (stores []raftid.StoreID, preferred int) {
	stores = make([]raftid.StoreID, 0, len(d.Peers))
	var last []raftid.StoreID
	for _, p := range d.Peers {
		switch {
		case !c.reachable(p.Store):
		case p.Role == pdpb.Learner || c.isSlow(p.Store) || c.avoids(p.Store):
			last = append(last, p.Store)
		default:
			stores = append(stores, p.Store)
		}
	}
	rank := func(s raftid.StoreID) uint64 { return rand.NewPCG(uint64(c.cfg.Self)+seed, uint64(s)).Uint64() }
	slices.SortFunc(stores, func(a, b raftid.StoreID) int { return cmp.Compare(rank(a), rank(b)) })
	return append(stores, last...), len(stores)
}

// readSeed spreads reads of single keys evenly over time. A region's ranges stay with one replica,
// which caches their counts.
func (c *Client) readSeed(d *pdpb.Descriptor, req *regionpb.ReadRequest) uint64 {
	if req.IsLookup() {
		return c.keyReads.Add(uint64(max(len(req.Keys), 1))) / readsPerSeed
	}
	return uint64(d.ID)
}

func (c *Client) isSlow(store raftid.StoreID) bool {
	since, slow := c.slow.Load(store)
	if slow && time.Since(since.(time.Time)) > avoidSlowFor {
		c.slow.CompareAndDelete(store, since) // a concurrent read may have done so
		return false
	}
	return slow
}

// tryAnother reports whether a read failed in a way that another replica might not.
func tryAnother(err error) bool {
	re, ok := errors.AsType[*regionpb.Error](err)
	if !ok {
		return err != nil
	}
	switch re.Code {
	case regionpb.NotComplete, regionpb.RegionNotFound, regionpb.Stopped, regionpb.TooManyRequests:
		return true
	case regionpb.FutureRevision: // a serializable read took its revision from a replica that is ahead
		return true
	}
	return false
}

// callReplica fails with errSlow after the timeout.
func (c *Client) callReplica(ctx context.Context, q call, timeout time.Duration) ([]byte, error) {
	expired := make(chan struct{})
	q.expired = expired
	timer := time.AfterFunc(timeout, func() { close(expired) })
	data, err := c.send(ctx, q)
	if !timer.Stop() && err != nil && ctx.Err() == nil {
		c.slow.Store(q.to, time.Now())
		return nil, errSlow
	}
	return data, err
}
