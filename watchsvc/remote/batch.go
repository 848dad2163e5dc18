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
	"braid/region/regionpb"
	"braid/watchsvc"
)

// A store is asked once for all regions that are read there. It then walks its revision index once, which all of its
// replicas share. Whatever no store serves in this way is read region by region.

// batchStore returns the store that should serve a route together with others, or 0.
func (h *History) batchStore(rt *route, refused []raftid.StoreID) raftid.StoreID {
	store := h.cfg.pick(rt.region, rt.first, 0)
	for tried := 0; store != 0 && tried < len(rt.region.Peers); tried++ {
		if !slices.Contains(refused, store) && !h.timeouts.isSilent(store) {
			return store
		}
		store = h.cfg.pick(rt.region, store, 1)
	}
	return 0
}

// assign divides routes among stores other than those that have refused them.
func (r *historyRead) assign(routes []route, refused []raftid.StoreID) {
	var shared []remoteHistory
	for _, rt := range routes {
		store := r.history.batchStore(&rt, refused)
		if store == 0 {
			r.parts = append(r.parts, remoteHistory{routes: []route{rt}})
			continue
		}
		rt.first = store
		i := slices.IndexFunc(shared, func(p remoteHistory) bool { return p.routes[0].first == store })
		if i < 0 {
			i, shared = len(shared), append(shared, remoteHistory{refused: refused})
		}
		shared[i].routes = append(shared[i].routes, rt)
	}
	r.parts = append(r.parts, shared...)
}

// fetchBatch requests the next page of a part that has several routes. Those that its store does not serve become new parts.
func (r *historyRead) fetchBatch(ctx context.Context, i int, q pageRequest) error {
	h, part := r.history, &r.parts[i]
	store := part.routes[0].first
	verdicts, p, err := h.callBatch(ctx, store, q, part.routes)
	if err != nil && (ctx.Err() != nil || watchsvc.IsBrief(ctx) && h.timeouts.isSilent(store)) {
		return unavailable(part.routes[0].span, err)
	}
	// One failure may be a store that has just stopped. After two, the caller had better read its spans separately
	// than have each of its reads make a call for every span.
	if err != nil && r.gaps && len(part.refused) > 0 {
		return fmt.Errorf("watch: store %s did not serve several spans together: %w", store, err)
	}
	var served, rest []route
	for j, rt := range part.routes {
		if err != nil || verdicts[j].status == statusAbsent {
			rest = append(rest, rt)
			continue
		}
		h.table.raiseFloor(rt.span, verdicts[j].floor)
		served = append(served, rt)
	}
	part.routes, part.end = served, startOf(q.to+1)
	if slices.ContainsFunc(verdicts, func(v verdict) bool { return v.status == statusCompacted }) {
		return errCompacted
	}
	if len(served) > 0 {
		if !q.start().Before(p.next()) {
			return unavailable(served[0].span, notHeld(store, q.from))
		}
		part.events, part.end = p.events, p.next()
	}
	r.assign(rest, append(slices.Clip(part.refused), store))
	return nil
}

func (h *History) callBatch(ctx context.Context, store raftid.StoreID, q pageRequest, routes []route) ([]verdict, *page, error) {
	batch := batchRequest{pageRequest: q, parts: make([]regionSpan, len(routes))}
	for i, rt := range routes {
		batch.parts[i] = regionSpan{rt.region.ID, rt.span}
	}
	data, err := h.callStore(ctx, store, rpcid.WatchHistoryBatch, batch.append(nil))
	if err != nil {
		return nil, nil, err
	}
	return decodeBatchPage(data, &batch)
}

// serveBatch is servePage for many regions.
func (s *Server) serveBatch(ctx context.Context, payload []byte) ([]byte, error) {
	q, err := decodeBatchRequest(payload)
	if err != nil {
		return nil, err
	}
	verdicts, held := make([]verdict, len(q.parts)), make([]holding, len(q.parts))
	var spans []mvcc.Span
	for i, part := range q.parts {
		h := s.table.holding(part.region)
		if h.replica == nil || !h.span.Covers(part.span) || h.through < q.from {
			verdicts[i].status = statusAbsent
			continue
		}
		held[i], spans, q.to = h, append(spans, part.span), min(q.to, h.through)
	}
	empty := &page{end: q.from - 1}
	if len(spans) == 0 {
		return appendBatchPage(nil, verdicts, empty), nil
	}
	q.span = mvcc.Span{Start: spans[0].Start, End: spans[len(spans)-1].End}
	p, err := s.readEvents(ctx, &q.pageRequest, func(key []byte) bool {
		i := sort.Search(len(spans), func(i int) bool { return bytes.Compare(spans[i].Start, key) > 0 })
		return spans[i-1].Contains(key)
	})
	for i, h := range held {
		if h.replica == nil {
			continue
		}
		floor, owned := s.recheck(h)
		if !owned {
			return nil, errMoved
		}
		verdicts[i].floor = floor
		if floor > q.from {
			verdicts[i].status, p, err = statusCompacted, empty, nil
		}
	}
	if err != nil {
		return nil, err
	}
	return appendBatchPage(nil, verdicts, p), nil
}

// lookupGroup is the unresolved lookups of one route.
type lookupGroup struct {
	route
	lookups []*watchsvc.Lookup
}

// getBatches resolves sorted lookups with one call for each store and page, and returns those that are left.
func (h *History) getBatches(ctx context.Context, pending []*watchsvc.Lookup, newest mvcc.Revision) (left []*watchsvc.Lookup) {
	var groups []*lookupGroup
	var stores []raftid.StoreID
	byStore := map[raftid.StoreID][]*lookupGroup{}
	for len(pending) > 0 {
		g := &lookupGroup{route: h.table.route(pending[0].Key, newest)}
		g.lookups = lookupsIn(g.span, pending)
		groups, pending = append(groups, g), pending[len(g.lookups):]
		if g.local != nil {
			continue
		}
		if store := h.batchStore(&g.route, nil); store != 0 {
			if byStore[store] == nil {
				stores = append(stores, store)
			}
			byStore[store] = append(byStore[store], g)
		}
	}
	for _, store := range stores {
		rest, err := byStore[store], error(nil)
		for len(rest) > 1 && err == nil {
			rest, err = h.getBatch(ctx, store, rest)
		}
		if watchsvc.IsBrief(ctx) && h.timeouts.isSilent(store) {
			break
		}
	}
	for _, g := range groups {
		left = append(left, g.lookups...)
	}
	return left
}

// getBatch makes one call, and returns the groups for which another is worthwhile.
func (h *History) getBatch(ctx context.Context, store raftid.StoreID, groups []*lookupGroup) (rest []*lookupGroup, err error) {
	var items [][]byte
	for size := 0; len(items) < len(groups) && size <= h.lookupBytesMax(); {
		g := groups[len(items)]
		item, err := proto.Marshal(h.lookupRequest(&g.route, g.lookups))
		if err != nil {
			return nil, err
		}
		items, size = append(items, item), size+len(item)
	}
	data, err := regionpb.EncodeBatch(items)
	if err != nil {
		return nil, err
	}
	data, err = h.callStore(ctx, store, rpcid.WatchLookupBatch, data)
	if err != nil {
		return nil, err
	}
	responses, err := regionpb.DecodeBatch(data)
	if err != nil {
		return nil, err
	}
	if len(responses) == 0 || len(responses) > len(items) {
		return nil, fmt.Errorf("store %s returned %d responses to %d requests", store, len(responses), len(items))
	}
	for i, response := range responses {
		g := groups[i]
		done, err := h.takeVersions(store, &g.route, g.lookups, response)
		g.lookups = g.lookups[done:]
		if err == nil && len(g.lookups) > 0 { // after an error, GetAll asks each replica
			rest = append(rest, g)
		}
	}
	return append(rest, groups[len(responses):]...), nil
}

// serveLookups answers a prefix of a batch of lookup requests, which share one page.
func (s *Server) serveLookups(payload []byte) ([]byte, error) {
	items, err := regionpb.DecodeBatch(payload)
	if err != nil {
		return nil, err
	}
	var responses [][]byte
	for budget := s.cfg.PageBytes; len(responses) < len(items) && budget > 0; {
		data, err := s.serveLookup(items[len(responses)], budget)
		if err != nil {
			return nil, err
		}
		responses, budget = append(responses, data), budget-len(data)
	}
	return regionpb.EncodeBatch(responses)
}
