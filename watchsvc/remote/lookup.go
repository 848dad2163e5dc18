package remote

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sort"

	"google.golang.org/protobuf/proto"

	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/mvcc"
	"braid/watchsvc"
	"braid/watchsvc/remote/remotepb"
)

// GetAll implements watchsvc.History, with one call per store and page.
func (h *History) GetAll(ctx context.Context, lookups []watchsvc.Lookup) error {
	pending := make([]*watchsvc.Lookup, len(lookups))
	var newest mvcc.Revision
	for i := range lookups {
		pending[i], newest = &lookups[i], max(newest, lookups[i].At)
	}
	pending = slices.DeleteFunc(pending, h.previous.resolve)
	slices.SortFunc(pending, func(a, b *watchsvc.Lookup) int { return bytes.Compare(a.Key, b.Key) })
	for batched := false; len(pending) > 0; {
		if !batched && h.beginsRemoteOfSeveral(pending, newest) {
			batched, pending = true, h.getBatches(ctx, pending, newest)
			continue
		}
		var done int
		err := h.retry(ctx, func(losses uint64) (err error) {
			rt := h.table.route(pending[0].Key, newest)
			batch := lookupsIn(rt.span, pending)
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

// beginsRemoteOfSeveral reports whether sorted lookups have several routes, of which the first is remote.
func (h *History) beginsRemoteOfSeveral(lookups []*watchsvc.Lookup, newest mvcc.Revision) bool {
	if len(lookups) == 1 {
		return false
	}
	rt := h.table.route(lookups[0].Key, newest)
	return rt.local == nil && !rt.span.Contains(lookups[len(lookups)-1].Key)
}

// lookupsIn returns the sorted lookups that lie in a span, which contains the first.
func lookupsIn(span mvcc.Span, lookups []*watchsvc.Lookup) []*watchsvc.Lookup {
	return lookups[:sort.Search(len(lookups), func(i int) bool { return !span.Contains(lookups[i].Key) })]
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

// lookupBytesMax is only part of a page, because keys that the response has no room for are sent again.
func (h *History) lookupBytesMax() int { return h.cfg.PageBytes / 4 }

// lookupRequest asks for a prefix of batch.
func (h *History) lookupRequest(rt *route, batch []*watchsvc.Lookup) *remotepb.LookupRequest {
	req := &remotepb.LookupRequest{Region: uint64(rt.region.ID)}
	for size := 0; len(req.Lookups) < len(batch) && size <= h.lookupBytesMax(); {
		l := batch[len(req.Lookups)]
		req.Lookups = append(req.Lookups, &remotepb.Lookup{Key: l.Key, Revision: int64(l.At)})
		size += len(l.Key) + eventOverheadBytes
	}
	return req
}

func (h *History) getRemote(ctx context.Context, store raftid.StoreID, rt *route, batch []*watchsvc.Lookup) (int, error) {
	data, err := proto.Marshal(h.lookupRequest(rt, batch))
	if err != nil {
		return 0, err
	}
	if data, err = h.callStore(ctx, store, rpcid.WatchLookup, data); err != nil {
		return 0, err
	}
	return h.takeVersions(store, rt, batch, data)
}

// takeVersions resolves a prefix of batch with a store's response, and returns its length.
func (h *History) takeVersions(store raftid.StoreID, rt *route, batch []*watchsvc.Lookup, data []byte) (int, error) {
	var resp remotepb.LookupResponse
	switch err := proto.Unmarshal(data, &resp); {
	case err != nil:
		return 0, err
	case len(resp.Versions) == 0:
		return 0, notHeld(store, batch[0].At)
	case len(resp.Versions) > len(batch):
		return 0, fmt.Errorf("store %s returned %d versions for %d keys", store, len(resp.Versions), len(batch))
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
