package regionclient

import (
	"context"
	"fmt"
	"io"
	"iter"
	"slices"

	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
)

// hashBlock is how many records a local stream yields at a time.
const hashBlock = 512

// Hash implements router.Stores. A store has one revision index for all its regions, so there is
// one stream per store.
func (c *Client) Hash(ctx context.Context, regions []pdpb.Descriptor, req router.HashRequest) ([]router.HashStream, error) {
	localReq, remotes, err := c.planHash(regions, regionpb.HashRequest{Cut: req.Cut, At: req.At, Floor: req.Floor, AfterRev: req.From, AfterSub: -1})
	if err != nil {
		return nil, err
	}
	view, err := c.cfg.Local.PinHash(ctx, &localReq)
	if err != nil {
		return nil, err
	}
	// Versions that etcd would have collected count only if no key at all is alive.
	alive := req.Alive
	if !alive {
		alive, err = view.AnyAlive()
	}
	for i := 0; i < len(remotes) && err == nil && !alive; i++ {
		alive, err = remotes[i].anyAlive(ctx)
	}
	streams := []router.HashStream{newLocalHash(ctx, view, alive)}
	for _, r := range remotes {
		r.req.Alive = alive
		streams = append(streams, r)
	}
	return streams, err // the router closes them after an error too
}

// planHash assigns each region to one store.
func (c *Client) planHash(regions []pdpb.Descriptor, template regionpb.HashRequest) (local regionpb.HashRequest, remotes []*remoteHash, err error) {
	local = template
	for _, d := range regions {
		req := &local
		if !c.readsLocally(&d) {
			stores, _ := c.readOrder(&d, uint64(d.ID))
			if len(stores) == 0 {
				return local, nil, regionpb.ErrorOf(regionpb.RegionNotFound)
			}
			i := slices.IndexFunc(remotes, func(r *remoteHash) bool { return r.store == stores[0] })
			if i < 0 {
				i = len(remotes)
				remotes = append(remotes, &remoteHash{client: c, store: stores[0], req: template})
			}
			req = &remotes[i].req
		}
		req.Regions = append(req.Regions, regionpb.RegionEpoch{ID: d.ID, Epoch: d.Epoch})
	}
	return local, remotes, nil
}

// localHash is a router.HashStream that pulls blocks from one walk.
type localHash struct {
	view regionpb.HashView
	next func() ([]regionpb.HashRecord, error, bool)
	stop func()
}

func newLocalHash(ctx context.Context, view regionpb.HashView, alive bool) *localHash {
	h := &localHash{view: view}
	h.next, h.stop = iter.Pull2(func(yield func([]regionpb.HashRecord, error) bool) {
		block, more := make([]regionpb.HashRecord, 0, hashBlock), true
		err := view.Walk(ctx, alive, func(r regionpb.HashRecord) bool {
			block = append(block, r)
			if len(block) == hashBlock {
				more = yield(block, nil)
				block = block[:0]
			}
			return more
		})
		if more {
			yield(block, err)
		}
	})
	return h
}

func (h *localHash) Next(context.Context) ([]regionpb.HashRecord, error) {
	block, err, ok := h.next()
	if !ok {
		return nil, io.EOF
	}
	return block, err
}

func (h *localHash) Close() error {
	h.stop()
	return h.view.Close()
}

// remoteHash is a router.HashStream that fetches pages from another store.
type remoteHash struct {
	client *Client
	store  raftid.StoreID
	req    regionpb.HashRequest
	ended  bool
}

func (r *remoteHash) fetch(ctx context.Context, req *regionpb.HashRequest) (*regionpb.HashResponse, error) {
	data, err := r.client.send(ctx, call{to: r.store, method: rpcid.Hash, payload: regionpb.AppendHashRequest(nil, req)})
	if err != nil {
		return nil, err
	}
	return regionpb.DecodeHashResponse(data)
}

func (r *remoteHash) anyAlive(ctx context.Context) (bool, error) {
	req := r.req
	req.OnlyAlive = true
	resp, err := r.fetch(ctx, &req)
	return err == nil && resp.Alive, err
}

func (r *remoteHash) Next(ctx context.Context) ([]regionpb.HashRecord, error) {
	if r.ended {
		return nil, io.EOF
	}
	resp, err := r.fetch(ctx, &r.req)
	if err != nil {
		return nil, err
	}
	if r.ended = resp.Last; !r.ended && len(resp.Records) == 0 {
		return nil, fmt.Errorf("%w: empty hash page from store %s", regionpb.ErrCorrupt, r.store)
	}
	if n := len(resp.Records); n > 0 {
		r.req.AfterRev, r.req.AfterSub = resp.Records[n-1].Rev, resp.Records[n-1].Sub
	}
	return resp.Records, nil
}

func (r *remoteHash) Close() error { return nil }
