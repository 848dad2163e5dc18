package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/internal/backoff"
)

const (
	// expirySlack is how long a lease may be overdue before its client waits for it. etcd polls for expiry twice a second.
	expirySlack = time.Second
	expiryPoll  = 10 * time.Millisecond
)

// RevokedLeases is a workload whose request grants a lease, puts a new key with it, and revokes it.
func RevokedLeases() Workload { return &leaseCycles{} }

// ExpiringLeases is a workload whose request grants a lease and puts a new key with it. The lease then expires. The
// report counts expiries as watch events.
func ExpiringLeases() Workload { return &leaseCycles{expire: true} }

type leaseCycles struct {
	expire bool

	run     *run
	verdict verdict
	held    [][]*leasedKey // by client, oldest first: those that it has not seen expire

	mu   sync.Mutex
	keys map[string]*leasedKey // all of the run
}

type leasedKey struct {
	key string
	// The lease expires no earlier than its TTL after the grant's request, and is due a TTL after the response.
	earliest, due time.Time
	gone          chan struct{} // closed at an acknowledged revocation, or at the event of the expiry
}

func (k *leasedKey) isGone() bool {
	select {
	case <-k.gone:
		return true
	default:
		return false
	}
}

// start watches the deletions through every endpoint, each for an equal part of the keys, so that the check loads all
// nodes alike.
func (w *leaseCycles) start(ctx context.Context, r *run) error {
	w.run, w.keys, w.held = r, map[string]*leasedKey{}, make([][]*leasedKey, r.opts.Clients)
	if !w.expire {
		return nil
	}
	keys, parts := &r.load.Keys, int64(len(r.target.Endpoints))
	var watches []*rangeWatch
	for part := range parts {
		to := clientv3.GetPrefixRangeEnd(keys.Prefix)
		if part < parts-1 {
			to = keys.Key(keys.Space * (part + 1) / parts)
		}
		var last int64
		watches = append(watches, &rangeWatch{
			from: keys.Key(keys.Space * part / parts), to: to, filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT},
			receive: func(resp *pb.WatchResponse) {
				for _, e := range resp.Events {
					if e.Kv.GetModRevision() < last {
						w.verdict.violate("a deletion at revision %d followed one at %d", e.Kv.GetModRevision(), last)
					}
					last = e.Kv.GetModRevision()
					w.expired(string(e.Kv.GetKey()))
				}
			},
		})
	}
	return r.watchRanges(ctx, watches, &w.verdict)
}

func (w *leaseCycles) lookup(key string) *leasedKey {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.keys[key]
}

func (w *leaseCycles) expired(key string) {
	k, now := w.lookup(key), time.Now()
	if k == nil {
		return // left by a failed request of an earlier run
	}
	if k.isGone() {
		w.verdict.violate("the deletion of %q was delivered twice", key)
		return
	}
	if now.Before(k.earliest) {
		w.verdict.violate("the lease of %q expired %s early", key, k.earliest.Sub(now))
	}
	close(k.gone)
	measured := w.run.inside(now.Sub(w.run.base))
	w.run.rec.add(0, outcome{kind: w.run.event, latency: now.Sub(k.due), timed: measured, ended: measured, event: true})
}

func (w *leaseCycles) send(ctx context.Context, c *client) error {
	if err := w.awaitOverdue(ctx, c); err != nil {
		return err
	}
	// Not through clientv3, whose repeated revocation would not find the lease.
	leases, began := pb.NewLeaseClient(c.conn.ActiveConnection()), time.Now()
	lease, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: c.load.LeaseTTL})
	if err != nil {
		return err
	}
	ttl := time.Duration(lease.TTL) * time.Second
	k := &leasedKey{
		key:      fmt.Sprintf("%s-%016x", c.load.Keys.Key(c.choose.Next()), c.rng.Uint64()),
		earliest: began.Add(ttl), due: time.Now().Add(ttl), gone: make(chan struct{}),
	}
	w.mu.Lock()
	w.keys[k.key] = k
	w.mu.Unlock()
	if _, err := c.kv.Put(ctx, k.key, c.value(), clientv3.WithLease(clientv3.LeaseID(lease.ID))); err != nil {
		return w.failed(k, err)
	}
	if w.expire {
		w.held[c.id] = append(w.held[c.id], k)
		return nil
	}
	if _, err := leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease.ID}); err != nil {
		return w.failed(k, err)
	}
	close(k.gone)
	return nil
}

// failed notes a lost lease, and returns err.
func (w *leaseCycles) failed(k *leasedKey, err error) error {
	if left := time.Until(k.earliest); left > 0 && errors.Is(rpctypes.Error(err), rpctypes.ErrLeaseNotFound) {
		w.verdict.violate("the lease of %q was not found %s before its expiry", k.key, left)
	}
	return err
}

// awaitOverdue lets a client with an overdue lease grant one lease per expiry, so that the backlog cannot grow. Waiting
// for all overdue leases would make the load come in waves.
func (w *leaseCycles) awaitOverdue(ctx context.Context, c *client) error {
	held := slices.DeleteFunc(w.held[c.id], (*leasedKey).isGone)
	w.held[c.id] = held
	if len(held) == 0 || time.Since(held[0].due) < expirySlack {
		return nil
	}
	select {
	case <-held[0].gone:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (w *leaseCycles) check(ctx context.Context) error {
	for _, k := range slices.Concat(w.held...) {
		for !k.isGone() {
			if backoff.Sleep(ctx, expiryPoll) != nil {
				w.verdict.violate("%q was not deleted %s after its lease was due", k.key, time.Since(k.due).Round(time.Second))
				return w.verdict.err()
			}
		}
	}
	// Only keys that were gone before the read must be absent from it.
	gone := map[string]bool{}
	for key, k := range w.keys {
		gone[key] = k.isGone()
	}
	left, err := w.run.conns[0].Get(ctx, w.run.load.Keys.Prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return fmt.Errorf("failed to list the remaining keys: %w", err)
	}
	for _, kv := range left.Kvs {
		if gone[string(kv.Key)] {
			w.verdict.violate("%q outlived its lease", kv.Key)
		}
	}
	return w.verdict.err()
}
