package bench

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// PagedLists is a workload whose request reads one page of a list of the whole key space, which must be filled. As with
// Kubernetes and clientv3, each page has the count of the remaining keys, and goes to the next endpoint.
func PagedLists() Workload { return &pagedLists{} }

type pagedLists struct {
	conns   []*clientv3.Client
	cursors []listCursor // by client
	verdict verdict
}

type listCursor struct {
	next     int64 // number of the page's first key
	revision int64 // 0 before the first page
	turn     int   // selects the connection
}

// start spreads the clients over their first lists, so that they do not move through the keys together.
func (w *pagedLists) start(_ context.Context, r *run) error {
	w.conns, w.cursors = r.conns, make([]listCursor, r.opts.Clients)
	for i := range w.cursors {
		w.cursors[i] = listCursor{next: r.load.Keys.Space * int64(i) / int64(len(w.cursors)), turn: i}
	}
	return nil
}

func (w *pagedLists) send(ctx context.Context, c *client) error {
	keys, at := &c.load.Keys, &w.cursors[c.id]
	at.turn++
	conn, end := w.conns[at.turn%len(w.conns)], clientv3.GetPrefixRangeEnd(keys.Prefix)
	if at.revision == 0 {
		// Lists of a live cluster differ in their revision. Without a write, each would find the cached counts of the last.
		if _, err := conn.Put(ctx, end, ""); err != nil {
			return err
		}
	}
	from := keys.Prefix
	if at.next > 0 {
		from = keys.Key(at.next-1) + "\x00"
	}
	resp, err := conn.Get(ctx, from, clientv3.WithRange(end), clientv3.WithLimit(c.load.Page), clientv3.WithRev(at.revision))
	if err != nil {
		return err
	}
	remaining := keys.Space - at.next
	size := min(remaining, c.load.Page)
	if resp.Count != remaining || int64(len(resp.Kvs)) != size || resp.More != (size < remaining) {
		w.verdict.violate("the page from %q has %d of %d keys, not %d of %d", from, len(resp.Kvs), resp.Count, size, remaining)
	} else if last := resp.Kvs[size-1].Key; string(last) != keys.Key(at.next+size-1) {
		w.verdict.violate("the page from %q ends with %q", from, last)
	}
	at.next += size
	if at.next == keys.Space {
		at.next, at.revision = 0, 0
	} else if at.revision == 0 {
		at.revision = resp.Header.GetRevision()
	}
	return nil
}

func (w *pagedLists) check(context.Context) error { return w.verdict.err() }
