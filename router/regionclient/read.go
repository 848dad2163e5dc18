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
func (c *Client) Read(ctx context.Context, d pdpb.Descriptor, req *regionpb.ReadRequest) (resp *regionpb.ReadResponse, err error) {
	if c.readsLocally(&d) {
		resp, err = c.cfg.Local.Read(ctx, req)
	} else {
		resp, err = c.cfg.Local.TryRead(req)
	}
	if _, refused := errors.AsType[*regionpb.Error](err); !refused || !tryAnother(err) {
		return resp, err
	}
	payload := regionpb.AppendReadRequest(nil, req)
	for _, store := range c.readOrder(&d) {
		if resp, err = c.readFrom(ctx, store, payload); !tryAnother(err) || ctx.Err() != nil {
			break
		}
	}
	return resp, err
}

// readsLocally reports whether reads should wait for the local replica. A learner may be far
// behind, and a removed replica never catches up.
func (c *Client) readsLocally(d *pdpb.Descriptor) bool {
	return votes(d, c.cfg.Self) && c.cfg.Local.Epoch(d.ID) != 0
}

// readOrder returns the reachable peers, learners last.
func (c *Client) readOrder(d *pdpb.Descriptor) []raftid.StoreID {
	var voters, learners []raftid.StoreID
	for _, p := range d.Peers {
		switch {
		case !c.reachable(p.Store):
		case p.Role == pdpb.Learner:
			learners = append(learners, p.Store)
		default:
			voters = append(voters, p.Store)
		}
	}
	return append(voters, learners...)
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
