package remote

import (
	"bytes"
	"context"
	"slices"
	"sort"

	"braid/internal/raftid"
	"braid/mvcc"
)

// History reads past events and previous values for the hub, each from the local replica or from another store. It
// retries while replicas move. It is safe for concurrent use.
type History struct {
	cfg      *Config
	table    routeTable
	timeouts *timeouts
	previous *previousValues
}

// routeTable is what a History needs of the table of spans.
type routeTable interface {
	route(key []byte, through mvcc.Revision) route
	raiseFloor(span mvcc.Span, floor mvcc.Revision)
	lossCount() uint64
	lostKeys(since uint64) bool
}

// pageSharesMax bounds how finely the remote parts of a read divide Config.PageBytes.
const pageSharesMax = 16

// Events implements watchsvc.History. Each key is read from exactly one replica (W4). In a read of one
// revision, fn may block without pinning the engine's files and memtables.
func (h *History) Events(ctx context.Context, from, to mvcc.Revision, spans []mvcc.Span, fn func(*mvcc.Version) error) error {
	next := startOf(from) // a retry continues here
	err := h.retry(ctx, func(losses uint64) error {
		r := h.newHistoryRead(spans, to)
		r.buffered = from == to
		moved := func() bool { return len(r.local) > 0 && h.table.lostKeys(losses) }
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
			h.table.raiseFloor(rt.span, rt.local.Applied().Floor)
		}
		if stop == nil && moved() {
			return errMoved
		}
		return err
	})
	if gaveUp(ctx, err) {
		return h.unreachableEvents(err, next.Rev, to, spans)
	}
	return err
}

// Reachable implements watchsvc.History.
func (h *History) Reachable(span mvcc.Span, to mvcc.Revision) bool {
	return !slices.ContainsFunc(h.newHistoryRead([]mvcc.Span{span}, to).remote, func(rt route) bool {
		return h.cfg.pick(rt.region, rt.first, 0) == 0
	})
}

// historyRead is one attempt to read the history of some spans, with fixed routes.
type historyRead struct {
	history  *History
	hull     mvcc.Span
	gaps     bool    // the hull has keys that are not read
	local    []route // by start key
	remote   []route
	parts    []remoteHistory // divide remote
	buffered bool            // local events are copied page by page
}

// remoteHistory buffers the events fetched over some routes. Several are read from the first store of each, which is the same.
type remoteHistory struct {
	routes  []route          // by start key
	refused []raftid.StoreID // did not serve them together
	events  []mvcc.Version
	end     mvcc.EventID // fetched up to here
}

func (h *History) newHistoryRead(spans []mvcc.Span, to mvcc.Revision) *historyRead {
	r := &historyRead{history: h, hull: mvcc.Span{Start: spans[0].Start, End: spans[len(spans)-1].End}, gaps: len(spans) > 1}
	for _, span := range spans {
		r.addRoutes(span, to)
	}
	return r
}

func (r *historyRead) addRoutes(span mvcc.Span, to mvcc.Revision) {
	for !span.Empty() {
		rt := r.history.table.route(span.Start, to)
		rt.span = rt.span.Intersect(span)
		if rt.local != nil {
			r.local = append(r.local, rt)
		} else {
			r.remote = append(r.remote, rt)
		}
		if rt.span.End == nil {
			return
		}
		span.Start = rt.span.End
	}
}

// run proceeds in rounds. Each ends where the shortest remote page does.
func (r *historyRead) run(ctx context.Context, from mvcc.EventID, to mvcc.Revision, fn func(*mvcc.Version) error) error {
	r.assign(r.remote, nil)
	var fetched []*mvcc.Version
	for from.Rev <= to {
		end := startOf(to + 1)
		for i := 0; i < len(r.parts); i++ { // a fetch may add parts
			if !from.Before(r.parts[i].end) {
				if err := r.fetch(ctx, i, from, to); err != nil {
					return err
				}
			}
			if r.parts[i].end.Before(end) {
				end = r.parts[i].end
			}
		}
		fetched = fetched[:0]
		for i := range r.parts {
			for part := &r.parts[i]; len(part.events) > 0 && part.events[0].ID().Before(end); part.events = part.events[1:] {
				fetched = append(fetched, &part.events[0])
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

// fetch continues a part. It does not ask for the last revisions if those are known to have no events, since only
// this store's stream may have reached them.
func (r *historyRead) fetch(ctx context.Context, i int, from mvcc.EventID, to mvcc.Revision) error {
	var last mvcc.Revision
	for _, rt := range r.parts[i].routes {
		last = max(last, rt.last)
	}
	if from.Rev <= last {
		if err := r.fetchThrough(ctx, i, from, last); err != nil {
			return err
		}
		from = r.parts[i].end
	}
	if from.Rev > last {
		r.parts[i].end = startOf(to + 1)
	}
	return nil
}

// fetchThrough requests the next page of a part.
func (r *historyRead) fetchThrough(ctx context.Context, i int, from mvcc.EventID, to mvcc.Revision) error {
	h, part := r.history, &r.parts[i]
	q := pageRequest{from: from.Rev, fromSub: from.Sub, to: to, bytesMax: h.cfg.PageBytes / min(len(r.parts), pageSharesMax)}
	if len(part.routes) > 1 {
		return r.fetchBatch(ctx, i, q)
	}
	rt := &part.routes[0]
	return h.tryPeers(ctx, rt, func(store raftid.StoreID) error {
		q.region, q.span = rt.region.ID, rt.span
		p, err := h.fetchPage(ctx, store, &q)
		if err == nil {
			part.events, part.end = p.events, p.next()
		}
		return err
	})
}

// mergeLocal passes on the fetched events and the local ones of [from, to), in order. The revision
// index is shared by the whole store, so one walk serves all local routes.
func (r *historyRead) mergeLocal(ctx context.Context, from, to mvcc.EventID, fetched []*mvcc.Version, fn func(*mvcc.Version) error) (err error) {
	// The engine may hold keys that are read remotely: a replica is arriving or leaving.
	selected := r.isLocal
	if len(r.remote) == 0 && !r.gaps {
		selected = nil
	}
	if len(r.local) > 0 || selected == nil {
		err = r.readLocal(ctx, from, to, selected, func(v *mvcc.Version) error {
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
