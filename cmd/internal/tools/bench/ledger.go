package bench

import (
	"context"
	"hash/maphash"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

var keySeed = maphash.MakeSeed()

// change identifies a write of one key.
type change struct {
	revision int64
	key      uint64 // a hash
}

// ledger checks that one watch delivers each acknowledged write once and in order. Every write must have a revision of
// its own. It is safe for concurrent use.
type ledger struct {
	name    string
	verdict *verdict

	mu           sync.Mutex
	acknowledged []change
	delivered    []change // in ascending order
	unknown      int      // failed writes, which may have an event
	resolved     int64    // by an event or a progress notification
	waiters      []ledgerWaiter
}

type ledgerWaiter struct {
	revision int64
	ready    chan struct{}
}

// wrote notes how a write in the watch's range ended.
func (l *ledger) wrote(key []byte, revision int64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.unknown++
		return
	}
	l.acknowledged = append(l.acknowledged, change{revision, maphash.Bytes(keySeed, key)})
}

// receive takes events or a progress notification.
func (l *ledger) receive(resp *pb.WatchResponse) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(resp.Events) == 0 {
		l.resolved = max(l.resolved, resp.GetHeader().GetRevision())
	}
	for _, e := range resp.Events {
		revision := e.Kv.GetModRevision()
		if revision <= l.resolved {
			l.verdict.violate("%s delivered revision %d after it had reached %d", l.name, revision, l.resolved)
			continue
		}
		l.resolved = revision
		l.delivered = append(l.delivered, change{revision, maphash.Bytes(keySeed, e.Kv.GetKey())})
	}
	l.waiters = slices.DeleteFunc(l.waiters, func(w ledgerWaiter) bool {
		if w.revision > l.resolved {
			return false
		}
		close(w.ready)
		return true
	})
}

// reached returns the revision through which the watch has delivered.
func (l *ledger) reached() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.resolved
}

// await waits until the watch has reached a revision.
func (l *ledger) await(ctx context.Context, revision int64) error {
	l.mu.Lock()
	if revision <= l.resolved {
		l.mu.Unlock()
		return nil
	}
	ready := make(chan struct{})
	l.waiters = append(l.waiters, ledgerWaiter{revision, ready})
	l.mu.Unlock()
	select {
	case <-ready:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// check compares the events with the writes, all of which must have ended.
func (l *ledger) check(ctx context.Context) {
	var last int64
	for _, c := range l.acknowledged {
		last = max(last, c.revision)
	}
	if l.await(ctx, last) != nil {
		l.verdict.violate("%s stalled at revision %d, before the acknowledged write at %d", l.name, l.reached(), last)
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.acknowledged {
		i, found := slices.BinarySearchFunc(l.delivered, c.revision, func(d change, revision int64) int { return int(d.revision - revision) })
		if !found || l.delivered[i] != c {
			l.verdict.violate("%s lost the write at revision %d", l.name, c.revision)
			return
		}
	}
	if extra := len(l.delivered) - len(l.acknowledged) - l.unknown; extra > 0 {
		l.verdict.violate("%s delivered %d events that no write explains", l.name, extra)
	}
}
