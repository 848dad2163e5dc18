package remote

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sort"

	"google.golang.org/protobuf/proto"

	"braid/mvcc"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
	"braid/watchsvc"
	"braid/watchsvc/remote/remotepb"
)

// GetAll implements watchsvc.History, with one call per remote region and page.
func (h *History) GetAll(ctx context.Context, lookups []watchsvc.Lookup) error {
	pending := make([]*watchsvc.Lookup, len(lookups))
	var newest mvcc.Revision
	for i := range lookups {
		pending[i], newest = &lookups[i], max(newest, lookups[i].At)
	}
	pending = slices.DeleteFunc(pending, h.previous.resolve)
	slices.SortFunc(pending, func(a, b *watchsvc.Lookup) int { return bytes.Compare(a.Key, b.Key) })
	for len(pending) > 0 {
		var done int
		err := h.retry(ctx, func(losses uint64) (err error) {
			rt := h.table.route(pending[0].Key, newest)
			batch := pending[:sort.Search(len(pending), func(i int) bool { return !rt.span.Contains(pending[i].Key) })]
			if rt.local != nil {
				done, err = h.getLocal(&rt, batch, losses)
				return err
			}
			return h.tryPeers(ctx, &rt, func(store raftid.StoreID) (err error) {
				done, err = h.getRemote(ctx, store, &rt, batch)
				return err
			})
		})
		if gaveUp(ctx, err) {
			return h.unreachableLookups(err, pending)
		}
		if err != nil {
			return err
		}
		pending = pending[done:]
	}
	return nil
}

// GetLocal implements watchsvc.History. A read that fails is left to GetAll, which retries or reports it.
func (h *History) GetLocal(l *watchsvc.Lookup) bool {
	if h.previous.resolve(l) {
		return true
	}
	losses := h.table.lossCount()
	rt := h.table.route(l.Key, l.At)
	if rt.local == nil {
		return false
	}
	_, err := h.getLocal(&rt, []*watchsvc.Lookup{l}, losses)
	return err == nil
}

// lookupsPerRoute bounds the single reads that are repeated when their route fails.
const lookupsPerRoute = 256

// getLocal resolves a prefix of batch and returns its length, as getRemote does.
func (h *History) getLocal(rt *route, batch []*watchsvc.Lookup, losses uint64) (done int, err error) {
	for ; done < min(len(batch), lookupsPerRoute) && err == nil; done++ {
		l := batch[done]
		l.Version, l.Found, err = h.cfg.Engine.Get(l.Key, l.At)
	}
	if h.table.lostKeys(losses) {
		return 0, errMoved
	}
	h.table.raiseFloor(rt.span, rt.local.Applied().Floor)
	return done, err
}

func (h *History) getRemote(ctx context.Context, store raftid.StoreID, rt *route, batch []*watchsvc.Lookup) (int, error) {
	req := &remotepb.LookupRequest{Region: uint64(rt.region.ID)}
	// Keys that the response has no room for are sent again, so the request gets only part of a page.
	for size := 0; len(req.Lookups) < len(batch) && size <= h.cfg.PageBytes/4; {
		l := batch[len(req.Lookups)]
		req.Lookups = append(req.Lookups, &remotepb.Lookup{Key: l.Key, Revision: int64(l.At)})
		size += len(l.Key) + eventOverheadBytes
	}
	data, err := proto.Marshal(req)
	if err != nil {
		return 0, err
	}
	if data, err = h.callStore(ctx, store, rpcid.WatchLookup, data); err != nil {
		return 0, err
	}
	var resp remotepb.LookupResponse
	switch err := proto.Unmarshal(data, &resp); {
	case err != nil:
		return 0, err
	case len(resp.Versions) == 0:
		return 0, notHeld(store, batch[0].At)
	case len(resp.Versions) > len(req.Lookups):
		return 0, fmt.Errorf("store %s returned %d versions for %d keys", store, len(resp.Versions), len(req.Lookups))
	}
	h.table.raiseFloor(rt.span, mvcc.Revision(resp.Floor))
	for i, v := range resp.Versions {
		setVersion(batch[i], v)
	}
	h.previous.want(rt.region.ID, h.cfg.Clock.Now())
	return len(resp.Versions), nil
}

func setVersion(l *watchsvc.Lookup, v *remotepb.Version) {
	l.Found = v.ModRevision != 0
	l.Version = mvcc.Version{
		Key: l.Key, Value: v.Value, Lease: v.Lease, Version: v.Version,
		Create: mvcc.Revision(v.CreateRevision), Mod: mvcc.Revision(v.ModRevision),
	}
}
