package remote

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"

	"google.golang.org/protobuf/proto"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
	"braid/watchsvc"
	"braid/watchsvc/remote/remotepb"
)

var (
	_ watchsvc.BatchHistory = (*Service)(nil)
	_ watchsvc.LocalHistory = (*Service)(nil)
)

// Get implements watchsvc.History.
func (s *Service) Get(ctx context.Context, key []byte, at mvcc.Revision) (mvcc.Version, bool, error) {
	l := []watchsvc.Lookup{{Key: key, At: at}}
	err := s.GetAll(ctx, l)
	return l[0].Version, l[0].Found, err
}

// GetAll implements watchsvc.BatchHistory, with one call per remote region and page.
func (s *Service) GetAll(ctx context.Context, lookups []watchsvc.Lookup) error {
	pending := make([]*watchsvc.Lookup, len(lookups))
	var newest mvcc.Revision
	for i := range lookups {
		pending[i], newest = &lookups[i], max(newest, lookups[i].At)
	}
	pending = slices.DeleteFunc(pending, s.previous.resolve)
	slices.SortFunc(pending, func(a, b *watchsvc.Lookup) int { return bytes.Compare(a.Key, b.Key) })
	for len(pending) > 0 {
		var done int
		err := s.retry(ctx, func(losses uint64) (err error) {
			rt := s.route(pending[0].Key, newest)
			batch := pending[:sort.Search(len(pending), func(i int) bool { return !rt.span.Contains(pending[i].Key) })]
			if rt.local != nil {
				done, err = s.getLocal(&rt, batch, losses)
				return err
			}
			return s.tryPeers(ctx, &rt, func(store raftid.StoreID) (err error) {
				if done, err = s.getRemote(ctx, store, &rt, batch); errors.Is(err, ErrRefused) {
					done, err = s.getOneByOne(ctx, store, &rt, batch)
				}
				return err
			})
		})
		if gaveUp(ctx, err) {
			return s.unreachableLookups(err, pending)
		}
		if err != nil {
			return err
		}
		pending = pending[done:]
	}
	return nil
}

// GetLocal implements watchsvc.LocalHistory. A read that fails is left to GetAll, which retries or reports it.
func (s *Service) GetLocal(l *watchsvc.Lookup) bool {
	if s.previous.resolve(l) {
		return true
	}
	losses := s.losses.Load()
	rt := s.route(l.Key, l.At)
	if rt.local == nil {
		return false
	}
	_, err := s.getLocal(&rt, []*watchsvc.Lookup{l}, losses)
	return err == nil
}

// lookupsPerRoute bounds the single reads that are repeated when their route fails.
const lookupsPerRoute = 256

// getLocal resolves a prefix of batch and returns its length, as getRemote and getOneByOne do.
func (s *Service) getLocal(rt *route, batch []*watchsvc.Lookup, losses uint64) (done int, err error) {
	for ; done < min(len(batch), lookupsPerRoute) && err == nil; done++ {
		l := batch[done]
		l.Version, l.Found, err = s.cfg.Engine.Get(l.Key, l.At)
	}
	if s.lostKeys(losses) {
		return 0, errMoved
	}
	s.raiseFloor(rt.span, rt.local.Applied().Floor)
	return done, err
}

func (s *Service) getRemote(ctx context.Context, store raftid.StoreID, rt *route, batch []*watchsvc.Lookup) (int, error) {
	req := &remotepb.LookupRequest{Region: uint64(rt.region.ID)}
	// Keys that the response has no room for are sent again, so the request gets only part of a page.
	for size := 0; len(req.Lookups) < len(batch) && size <= s.cfg.PageBytes/4; {
		l := batch[len(req.Lookups)]
		req.Lookups = append(req.Lookups, &remotepb.Lookup{Key: l.Key, Revision: int64(l.At)})
		size += len(l.Key) + eventOverheadBytes
	}
	data, err := proto.Marshal(req)
	if err != nil {
		return 0, err
	}
	if data, err = s.callStore(ctx, store, rpcid.WatchLookup, data); err != nil {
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
	s.raiseFloor(rt.span, mvcc.Revision(resp.Floor))
	for i, v := range resp.Versions {
		setVersion(batch[i], v)
	}
	if s.hasLevel(pdpb.LevelMembership) {
		s.previous.want(rt.region.ID, s.cfg.Clock.Now())
	}
	return len(resp.Versions), nil
}

func setVersion(l *watchsvc.Lookup, v *remotepb.Version) {
	l.Found = v.ModRevision != 0
	l.Version = mvcc.Version{
		Key: l.Key, Value: v.Value, Lease: v.Lease, Version: v.Version,
		Create: mvcc.Revision(v.CreateRevision), Mod: mvcc.Revision(v.ModRevision),
	}
}

// getOneByOne reads from a store whose release lacks rpcid.WatchLookup.
func (s *Service) getOneByOne(ctx context.Context, store raftid.StoreID, rt *route, batch []*watchsvc.Lookup) (int, error) {
	batch = batch[:min(len(batch), lookupsPerRoute)]
	for _, l := range batch {
		p, err := s.fetchPage(ctx, store, rpcid.WatchGet, &pageRequest{region: rt.region.ID, from: l.At, to: l.At, span: mvcc.Key(l.Key)}, 0)
		if err != nil && !errors.Is(err, errCompacted) {
			return 0, err
		}
		if l.Found = err == nil && len(p.events) > 0; l.Found {
			l.Version = p.events[0]
		}
	}
	return len(batch), nil
}
