package bench

import (
	"context"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// QuietWatches is a workload of puts beside watches that lie evenly between the written keys, and never fire.
func QuietWatches(watches int) Workload { return &watchedPuts{parts: watches, copies: 1, quiet: true} }

// NarrowWatches is a workload of puts under watches that divide the key space, so that each put fires one.
func NarrowWatches(watches int) Workload { return &watchedPuts{parts: watches, copies: 1} }

// WideWatches is a workload of puts under watches of the whole key space.
func WideWatches(watches int) Workload { return &watchedPuts{parts: 1, copies: watches} }

// watchedPuts has so many copies of a watch for each part of the key space.
type watchedPuts struct {
	parts, copies int
	quiet         bool

	verdict verdict
	ledgers []*ledger     // by part, and then by copy
	pending [][2]watchPos // by client: its last two puts, the older first

	conn      *clientv3.Client
	quietKeys []string // by ledger: a key that fires its quiet watch
}

// watchPos is a revision that some watches must reach.
type watchPos struct {
	ledgers  []*ledger
	revision int64
}

func (w *watchedPuts) start(ctx context.Context, r *run) error {
	keys := &r.load.Keys
	w.parts = int(min(int64(w.parts), keys.Space))
	w.pending = make([][2]watchPos, r.opts.Clients)
	// Rounding up makes this the inverse of the division in send.
	first := func(part int) int64 { return (keys.Space*int64(part) + int64(w.parts) - 1) / int64(w.parts) }
	w.conn = r.conns[0]
	var watches []*rangeWatch
	for i := range w.parts * w.copies {
		part := i / w.copies
		from, to := keys.Key(first(part)), keys.end(first(part+1))
		if w.quiet {
			from += "/"
			to = clientv3.GetPrefixRangeEnd(from)
			w.quietKeys = append(w.quietKeys, from)
		}
		l := &ledger{name: fmt.Sprintf("watch %d from %q", i, from), verdict: &w.verdict}
		w.ledgers = append(w.ledgers, l)
		watches = append(watches, &rangeWatch{from: from, to: to, receive: l.receive})
	}
	return r.watchRanges(ctx, watches, &w.verdict)
}

// send first waits for the events of the client's last put but one. That bounds the watches' backlog, and delays no
// client while events take less time than puts.
func (w *watchedPuts) send(ctx context.Context, c *client) error {
	pending := &w.pending[c.id]
	for _, l := range pending[0].ledgers {
		if err := l.await(ctx, pending[0].revision); err != nil {
			return err
		}
	}
	n := c.choose.Next()
	key := c.load.Keys.Key(n)
	resp, err := c.kv.Put(ctx, key, c.value())
	if w.quiet {
		return err
	}
	part := int(n * int64(w.parts) / c.load.Keys.Space)
	put := watchPos{ledgers: w.ledgers[part*w.copies:][:w.copies]}
	if err == nil {
		put.revision = resp.Header.GetRevision()
	}
	for _, l := range put.ledgers {
		l.wrote([]byte(key), put.revision, err)
	}
	*pending = [2]watchPos{pending[1], put}
	return err
}

// check fires the quiet watches once, since one that has stalled would cost nothing either.
func (w *watchedPuts) check(ctx context.Context) error {
	for i, key := range w.quietKeys {
		resp, err := w.conn.Put(ctx, key, "")
		if err != nil {
			return fmt.Errorf("failed to fire a quiet watch: %w", err)
		}
		w.ledgers[i].wrote([]byte(key), resp.Header.GetRevision(), nil)
	}
	for _, l := range w.ledgers {
		l.check(ctx)
	}
	return w.verdict.err()
}
