package remote

import (
	"bytes"
	"context"
	"slices"
	"sort"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
)

// pageSharesMax bounds how finely the remote regions of a read divide Config.PageBytes.
const pageSharesMax = 16

// Events implements watchsvc.History. Each key is read from exactly one replica (W4). In a read of one
// revision, fn may block without pinning the engine's files and memtables.
func (s *Service) Events(ctx context.Context, from, to mvcc.Revision, span mvcc.Span, fn func(*mvcc.Version) error) error {
	next := startOf(from) // a retry continues here
	err := s.retry(ctx, func(losses uint64) error {
		r := s.newHistoryRead(span, to)
		r.buffered = from == to
		moved := func() bool { return len(r.local) > 0 && s.lostKeys(losses) }
		var stop error
		err := r.run(ctx, next, to, func(v *mvcc.Version) error {
			if moved() {
				return errMoved
			}
			next = mvcc.EventID{Rev: v.Mod, Sub: v.Sub + 1}
			stop = fn(v)
			return stop
		})
		for _, rt := range r.local {
			s.raiseFloor(rt.span, rt.local.Applied().Floor)
		}
		if stop == nil && moved() {
			return errMoved
		}
		return err
	})
	if gaveUp(ctx, err) {
		return s.unreachableEvents(err, next.Rev, to, span)
	}
	return err
}

// Reachable implements watchsvc.HistoryLocator.
func (s *Service) Reachable(span mvcc.Span, to mvcc.Revision) bool {
	return !slices.ContainsFunc(s.newHistoryRead(span, to).remote, func(h remoteHistory) bool {
		return s.pick(h.region, h.first, 0) == 0
	})
}

// historyRead is one attempt to read a span's history, with fixed routes.
type historyRead struct {
	service  *Service
	span     mvcc.Span
	local    []route // by start key
	remote   []remoteHistory
	buffered bool // local events are copied page by page
}

// remoteHistory buffers the events fetched over one route.
type remoteHistory struct {
	route
	events []mvcc.Version
	end    mvcc.EventID // fetched up to here
}

func (s *Service) newHistoryRead(span mvcc.Span, to mvcc.Revision) *historyRead {
	r := &historyRead{service: s, span: span}
	for rest := span; !rest.Empty(); {
		rt := s.route(rest.Start, to)
		if rt.span = rt.span.Intersect(rest); rt.local != nil {
			r.local = append(r.local, rt)
		} else {
			r.remote = append(r.remote, remoteHistory{route: rt})
		}
		if rest.Start = rt.span.End; rest.Start == nil {
			break
		}
	}
	return r
}

// run proceeds in rounds. Each ends where the shortest remote page does.
func (r *historyRead) run(ctx context.Context, from mvcc.EventID, to mvcc.Revision, fn func(*mvcc.Version) error) error {
	var fetched []*mvcc.Version
	for from.Rev <= to {
		end := startOf(to + 1)
		for i := range r.remote {
			h := &r.remote[i]
			if !from.Before(h.end) {
				if err := r.fetch(ctx, h, from, to); err != nil {
					return err
				}
			}
			if h.end.Before(end) {
				end = h.end
			}
		}
		fetched = fetched[:0]
		for i := range r.remote {
			for h := &r.remote[i]; len(h.events) > 0 && h.events[0].ID().Before(end); h.events = h.events[1:] {
				fetched = append(fetched, &h.events[0])
			}
		}
		slices.SortFunc(fetched, byPosition)
		if err := r.mergeLocal(ctx, from, end, fetched, fn); err != nil {
			return err
		}
		from = end
	}
	return nil
}

func (r *historyRead) fetch(ctx context.Context, h *remoteHistory, from mvcc.EventID, to mvcc.Revision) error {
	s := r.service
	return s.tryPeers(ctx, &h.route, func(store raftid.StoreID) error {
		q := pageRequest{region: h.region.ID, from: from.Rev, to: to, span: h.span, bytesMax: s.cfg.PageBytes / min(len(r.remote), pageSharesMax)}
		if s.hasLevel(pdpb.LevelMembership) {
			q.partial, q.fromSub = true, from.Sub
		}
		p, err := s.fetchPage(ctx, store, rpcid.WatchHistory, &q, from.Rev-1)
		if err == nil {
			h.events, h.end = slices.DeleteFunc(p.events, func(v mvcc.Version) bool { return v.ID().Before(from) }), p.next()
		}
		return err
	})
}

// mergeLocal passes on the fetched events and the local ones of [from, to), in order. The revision
// index is shared by the whole store, so one walk serves all local routes.
func (r *historyRead) mergeLocal(ctx context.Context, from, to mvcc.EventID, fetched []*mvcc.Version, fn func(*mvcc.Version) error) (err error) {
	unfiltered := len(r.remote) == 0 || r.service.cfg.Mutants.UnownedHistory
	if len(r.local) > 0 || unfiltered {
		err = r.readLocal(ctx, from, to, func(v *mvcc.Version) error {
			// The engine may hold keys that are read remotely: a replica is arriving or leaving.
			if !unfiltered && !r.isLocal(v.Key) {
				return nil
			}
			for ; len(fetched) > 0 && byPosition(fetched[0], v) < 0; fetched = fetched[1:] {
				if err := fn(fetched[0]); err != nil {
					return err
				}
			}
			return fn(v)
		})
	}
	for ; err == nil && len(fetched) > 0; fetched = fetched[1:] {
		err = fn(fetched[0])
	}
	return err
}

func (r *historyRead) isLocal(key []byte) bool {
	i := sort.Search(len(r.local), func(i int) bool { return bytes.Compare(r.local[i].span.Start, key) > 0 })
	return i > 0 && r.local[i-1].span.Contains(key)
}

func byPosition(a, b *mvcc.Version) int { return a.ID().Compare(b.ID()) }
