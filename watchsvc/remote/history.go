package remote

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sort"

	"braid/mvcc"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
)

// pageSharesMax bounds how finely the remote regions of a read divide Config.PageBytes.
const pageSharesMax = 16

// Events implements watchsvc.History. Each key is read from exactly one replica (W4).
func (s *Service) Events(ctx context.Context, from, to mvcc.Revision, span mvcc.Span, fn func(*mvcc.Version) error) error {
	var last mvcc.Version // position of the last event passed to fn
	return s.retry(ctx, func(losses uint64) error {
		resume := last // an attempt may have ended within a revision
		r := s.newHistoryRead(span, to)
		moved := func() bool { return len(r.local) > 0 && s.lostKeys(losses) }
		var stop error
		err := r.run(ctx, max(from, resume.Mod), to, func(v *mvcc.Version) error {
			if moved() {
				return errMoved
			}
			if byPosition(v, &resume) > 0 {
				last.Mod, last.Sub = v.Mod, v.Sub
				stop = fn(v)
			}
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
}

// historyRead is one attempt to read a span's history, with fixed routes.
type historyRead struct {
	service *Service
	span    mvcc.Span
	local   []route // by start key
	remote  []remoteHistory
}

// remoteHistory buffers the events fetched over one route.
type remoteHistory struct {
	route
	events []mvcc.Version
	end    mvcc.Revision // fetched through here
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
func (r *historyRead) run(ctx context.Context, from, to mvcc.Revision, fn func(*mvcc.Version) error) error {
	var fetched []*mvcc.Version
	for from <= to {
		end := to
		for i := range r.remote {
			h := &r.remote[i]
			if h.end < from {
				if err := r.fetch(ctx, h, from, to); err != nil {
					return err
				}
			}
			end = min(end, h.end)
		}
		fetched = fetched[:0]
		for i := range r.remote {
			for h := &r.remote[i]; len(h.events) > 0 && h.events[0].Mod <= end; h.events = h.events[1:] {
				fetched = append(fetched, &h.events[0])
			}
		}
		slices.SortFunc(fetched, byPosition)
		if err := r.mergeLocal(ctx, from, end, fetched, fn); err != nil {
			return err
		}
		from = end + 1
	}
	return nil
}

func (r *historyRead) fetch(ctx context.Context, h *remoteHistory, from, to mvcc.Revision) error {
	s := r.service
	return s.tryPeers(&h.route, func(store raftid.StoreID) error {
		q := pageRequest{region: h.region.ID, from: from, to: to, span: h.span, bytesMax: s.cfg.PageBytes / min(len(r.remote), pageSharesMax)}
		p, err := s.fetchPage(ctx, store, rpcid.WatchHistory, &q, from-1)
		if err == nil {
			h.events, h.end = p.events, p.end
		}
		return err
	})
}

// mergeLocal passes on the fetched events and the local ones of [from, to], in order. The revision
// index is shared by the whole store, so one walk serves all local routes.
func (r *historyRead) mergeLocal(ctx context.Context, from, to mvcc.Revision, fetched []*mvcc.Version, fn func(*mvcc.Version) error) (err error) {
	unfiltered := len(r.remote) == 0 || r.service.cfg.Mutants.UnownedHistory
	if len(r.local) > 0 || unfiltered {
		err = r.service.cfg.Engine.Events(ctx, from, to, r.span, func(v *mvcc.Version) error {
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

// byPosition orders events by revision, then by their place in the transaction (R1).
func byPosition(a, b *mvcc.Version) int {
	return cmp.Or(cmp.Compare(a.Mod, b.Mod), cmp.Compare(a.Sub, b.Sub))
}
