// Package latency times single operations against a running cluster, and reports them beside etcd's. It is meant for
// clusters whose hops and syncs are delayed, so that their number decides the result and the CPU does not.
//
// Clients share no keys and never conflict. Package compare starts the clusters and sets the conditions.
package latency

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/internal/backoff"
)

// Operation is a kind of request.
type Operation string

// The operations.
const (
	Put      Operation = "put"
	CAS      Operation = "compare-and-swap"
	Grant    Operation = "grant"
	Event    Operation = "watch event" // from sending a put until its event arrives at the same client
	Txn      Operation = "transaction over two regions"
	Get      Operation = "linearizable get"
	FirstPut Operation = "a lease's first put"
	Revoke   Operation = "revoke" // of a lease with one key
)

// operations is the order of reports.
var operations = []Operation{Put, CAS, Grant, Event, Txn, Get, FirstPut, Revoke}

const (
	// requestTimeout is several election timeouts.
	requestTimeout = 5 * time.Second
	// leaseTTL, in seconds, outlasts a run, so that a lease whose revocation failed does not expire during it.
	leaseTTL = 3600
)

// value is small, so that its size does not matter.
var value = strings.Repeat("v", 256)

func regionStart(region int) string { return fmt.Sprintf("/latency/%05d/", region) }

// Splits returns the boundaries at which Braid must be split for this many regions.
func Splits(regions int) (keys []string) {
	for region := 1; region < regions; region++ {
		keys = append(keys, regionStart(region))
	}
	return keys
}

// client sends one request at a time to one node.
type client struct {
	conn    *clientv3.Client
	id      int
	regions int
	rand    *rand.Rand
	record  *recorder
	// rest precedes each request, so that the background work of the last one has ended.
	rest   time.Duration
	events chan arrival
}

// arrival is an event, or the failure of a watch.
type arrival struct {
	revision int64
	at       time.Time
	err      error
}

func (c *client) key(region int, use string) string {
	return fmt.Sprintf("%s%s/%d", regionStart(region), use, c.id)
}

// watch watches the client's updated key in each region until ctx ends.
func (c *client) watch(ctx context.Context, wg *sync.WaitGroup) error {
	// An update leaves at most its two events unread. More wait only after failures, and then are not timed.
	c.events = make(chan arrival, 2*c.regions)
	for region := range c.regions {
		responses := c.conn.Watch(ctx, c.key(region, "updated"), clientv3.WithCreatedNotify())
		if created := <-responses; !created.Created || created.Err() != nil {
			return errors.Join(errors.New("failed to create a watch"), created.Err(), ctx.Err())
		}
		wg.Go(func() {
			for r := range responses {
				var arrivals []arrival
				for _, e := range r.Events {
					arrivals = append(arrivals, arrival{revision: e.Kv.ModRevision, at: time.Now()})
				}
				if r.Err() != nil {
					arrivals = append(arrivals, arrival{err: r.Err()})
				}
				for _, a := range arrivals {
					select {
					case c.events <- a:
					case <-ctx.Done():
					}
				}
			}
		})
	}
	return nil
}

// round sends each operation once. The order varies, so that clients do not fall into step.
func (c *client) round(ctx context.Context, withLease bool) {
	steps := []func(context.Context){c.update, c.transact}
	if withLease {
		steps = append(steps, c.lease)
	}
	for _, i := range c.rand.Perm(len(steps)) {
		steps[i](ctx)
	}
}

// timed records one request, and returns when it was sent and whether it succeeded.
func (c *client) timed(ctx context.Context, op Operation, send func(context.Context) error) (began time.Time, ok bool) {
	if backoff.Sleep(ctx, c.rest) != nil {
		return began, false
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	began = time.Now()
	err := send(ctx)
	c.record.add(op, began, time.Now(), err)
	return began, err == nil
}

// update puts a key, awaits the event, swaps the key, and reads one of the keys.
func (c *client) update(ctx context.Context) {
	key := c.key(c.rand.IntN(c.regions), "updated")
	var revision int64
	began, ok := c.timed(ctx, Put, func(ctx context.Context) error {
		r, err := c.conn.Put(ctx, key, value)
		if err == nil {
			revision = r.Header.Revision
		}
		return err
	})
	if !ok {
		return
	}
	event := c.awaitEvent(ctx, revision)
	c.record.add(Event, began, event.at, event.err)
	c.timed(ctx, CAS, func(ctx context.Context) error {
		unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", revision)
		r, err := c.conn.Txn(ctx).If(unchanged).Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
		if err == nil && !r.Succeeded {
			return errors.New("the comparison failed")
		}
		return err
	})
	c.timed(ctx, Get, func(ctx context.Context) error {
		_, err := c.conn.Get(ctx, c.key(c.rand.IntN(c.regions), "updated"))
		return err
	})
}

func (c *client) awaitEvent(ctx context.Context, revision int64) arrival {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for {
		select {
		case a := <-c.events:
			if a.revision == revision || a.err != nil {
				return a
			}
		case <-ctx.Done():
			return arrival{err: ctx.Err()}
		}
	}
}

func (c *client) transact(ctx context.Context) {
	regions := c.rand.Perm(c.regions)
	c.timed(ctx, Txn, func(ctx context.Context) error {
		_, err := c.conn.Txn(ctx).Then(clientv3.OpPut(c.key(regions[0], "txn"), value), clientv3.OpPut(c.key(regions[1], "txn"), value)).Commit()
		return err
	})
}

// lease grants a lease, attaches a key and revokes it. The key's region is random, and so seldom that of the record.
func (c *client) lease(ctx context.Context) {
	key := c.key(c.rand.IntN(c.regions), "leased")
	var id clientv3.LeaseID
	_, ok := c.timed(ctx, Grant, func(ctx context.Context) error {
		r, err := c.conn.Grant(ctx, leaseTTL)
		if err == nil {
			id = r.ID
		}
		return err
	})
	if !ok {
		return
	}
	_, ok = c.timed(ctx, FirstPut, func(ctx context.Context) error {
		_, err := c.conn.Put(ctx, key, value, clientv3.WithLease(id))
		return err
	})
	if !ok {
		return
	}
	c.timed(ctx, Revoke, func(ctx context.Context) error {
		_, err := c.conn.Revoke(ctx, id)
		return err
	})
}
