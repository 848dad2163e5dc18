package regionclient

import (
	"context"

	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// LeaderStore implements router.Stores.
func (c *Client) LeaderStore(d *pdpb.Descriptor) raftid.StoreID {
	store, local := c.lockStore(d, 0)
	if !local && !c.reachable(store) {
		return 0
	}
	return store
}

// PrepareDirect implements router.Stores. A wrong leader hint is corrected by the fallback's lock request.
func (c *Client) PrepareDirect(ctx context.Context, store raftid.StoreID, req *regionpb.DirectRequest, reply func(mvcc.Revision, error)) {
	if store == c.cfg.Self {
		c.cfg.Local.PrepareDirect(store, req, reply)
		return
	}
	payload, err := regionpb.EncodeDirectRequest(req)
	if err != nil {
		reply(0, err)
		return
	}
	go func() { // ends with ctx
		if data, err := c.send(ctx, call{to: store, method: rpcid.PrepareDirect, payload: payload}); err != nil {
			reply(0, err)
		} else {
			reply(regionpb.DecodePrepareResponse(data))
		}
	}()
}
