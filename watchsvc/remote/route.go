package remote

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/region/regionpb"
	"braid/watchsvc"
)

const (
	// readPatience bounds the retries of a read. The stream then ends and its client resumes.
	readPatience = 5 * time.Second
	// readTimeout bounds the wait for one store before the next is tried.
	readTimeout = time.Second
	// readRetry is the pause after no store could answer.
	readRetry = 20 * time.Millisecond
)

var (
	// errUnavailable means that no replica can serve a read at present.
	errUnavailable = regionpb.ErrorOf(regionpb.NotComplete)
	errCompacted   = regionpb.ErrorOf(regionpb.Compacted)
	errMoved       = errors.New("watch: a local replica gave up keys during the read")
)

// route says where to read a span: in the local replica, or else in a region on other stores.
type route struct {
	span   mvcc.Span
	local  *replica
	region *pdpb.Descriptor // nil while there is no directory
	first  raftid.StoreID   // to try
}

// route returns the route for reading key through a revision, with the whole span that it serves.
func (s *Service) route(key []byte, through mvcc.Revision) route {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.segments[s.find(key)]
	if r := g.holder; r != nil && (r.resolved.load() >= through || s.heldThrough(r) >= through) {
		return route{span: g.span, local: r}
	}
	rt := route{span: g.span, region: s.regionOf(key), first: g.upstream.store}
	if rt.region != nil {
		rt.span = rt.span.Intersect(rt.region.Span)
	}
	return rt
}

// retry repeats a read, which must find its routes anew, while replicas move or are unavailable.
// The read passes its argument to lostKeys.
func (s *Service) retry(ctx context.Context, read func(losses uint64) error) error {
	deadline := s.cfg.Clock.Now() + s.timeouts.scaled(readPatience)
	for {
		switch err := read(s.losses.Load()); {
		case errors.Is(err, errMoved):
			if err := ctx.Err(); err != nil {
				return err
			}
		case errors.Is(err, errUnavailable) && s.cfg.Clock.Now() < deadline && !watchsvc.IsBrief(ctx):
			if err := s.cfg.Clock.Sleep(ctx, readRetry); err != nil {
				return err
			}
		default:
			return err
		}
	}
}

// tryPeers calls read with each live peer of a remote route until one serves it. Peers whose last call timed out
// come last. A brief read skips them, and ends at its first timeout.
func (s *Service) tryPeers(ctx context.Context, rt *route, read func(raftid.StoreID) error) error {
	var stores, silent []raftid.StoreID
	for store := s.pick(rt.region, rt.first, 0); store != 0 && !slices.Contains(stores, store) && !slices.Contains(silent, store); store = s.pick(rt.region, store, 1) {
		if s.timeouts.isSilent(store) {
			silent = append(silent, store)
		} else {
			stores = append(stores, store)
		}
	}
	brief := watchsvc.IsBrief(ctx)
	if !brief {
		stores = append(stores, silent...)
	}
	err := errors.New("no replica is reachable")
	for _, store := range stores {
		if err = read(store); err == nil || errors.Is(err, errCompacted) {
			rt.first = store
			return err
		}
		if brief && s.timeouts.isSilent(store) {
			break
		}
	}
	// Not wrapped: one store's timeout must not pass for the client's own deadline.
	return fmt.Errorf("%w: failed to read the history of %v: %v", errUnavailable, rt.span, err)
}

// fetchPage requests a page whose events lie above after. The page covers at least one position.
func (s *Service) fetchPage(ctx context.Context, store raftid.StoreID, method uint8, q *pageRequest, after mvcc.Revision) (*page, error) {
	data, err := s.callStore(ctx, store, method, q.append(nil))
	if err != nil {
		return nil, err
	}
	p, err := decodePage(data, after)
	if err != nil {
		return nil, err
	}
	s.raiseFloor(q.span, p.floor)
	switch {
	case p.status == statusCompacted:
		return nil, errCompacted
	case p.status != statusOK || p.next().Compare(mvcc.EventID{Rev: q.from, Sub: q.fromSub}) <= 0:
		return nil, notHeld(store, q.from)
	}
	return p, nil
}

func notHeld(store raftid.StoreID, rev mvcc.Revision) error {
	return fmt.Errorf("store %s does not hold the keys at revision %d", store, rev)
}
