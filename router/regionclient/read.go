package regionclient

import (
	"context"
	"errors"
	"fmt"
	"time"

	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
	"braid/region/regionpb"
)

// readTimeout bounds the wait for one remote replica. It may be partitioned from the order while
// others are complete.
const readTimeout = time.Second

// Read implements router.Stores.
func (c *Client) Read(ctx context.Context, d pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if c.readsLocally(&d) {
		return c.cfg.Local.Read(ctx, req)
	}
	var resp *regionpb.ReadResponse
	err := error(regionpb.ErrorOf(regionpb.RegionNotFound))
	payload := regionpb.AppendReadRequest(nil, req)
	for _, store := range c.readOrder(&d) {
		if resp, err = c.readFrom(ctx, store, payload); !tryAnother(err) || ctx.Err() != nil {
			break
		}
	}
	return resp, err
}

// readsLocally reports whether reads should wait for the local replica.
func (c *Client) readsLocally(d *pdpb.Descriptor) bool { return c.cfg.Local.Serves(d.ID) }

// readOrder returns the live peers.
func (c *Client) readOrder(d *pdpb.Descriptor) (stores []raftid.StoreID) {
	for _, p := range d.Peers {
		if c.cfg.Network.Alive(p.Store) {
			stores = append(stores, p.Store)
		}
	}
	return stores
}

// tryAnother reports whether a read failed in a way that another replica might not.
func tryAnother(err error) bool {
	re, ok := errors.AsType[*regionpb.Error](err)
	if !ok {
		return err != nil
	}
	switch re.Code {
	case regionpb.NotComplete, regionpb.RegionNotFound, regionpb.TooManyRequests:
		return true
	}
	return false
}

func (c *Client) readFrom(ctx context.Context, store raftid.StoreID, payload []byte) (*regionpb.ReadResponse, error) {
	attempt, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	data, err := c.send(attempt, call{to: store, method: rpcid.Read, payload: payload})
	switch {
	case err == nil:
		return regionpb.DecodeReadResponse(data)
	case attempt.Err() != nil && ctx.Err() == nil:
		return nil, fmt.Errorf("%w: store %s was too slow", regionpb.ErrorOf(regionpb.NotComplete), store)
	}
	return nil, err
}
