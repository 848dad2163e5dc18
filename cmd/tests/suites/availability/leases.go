package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
)

const (
	keptTTLSeconds, abandonedTTLSeconds = 8, 3
	renewInterval, renewTimeout         = time.Second, 2 * time.Second
)

// lease has a key in every region.
type lease struct {
	id   clientv3.LeaseID
	name string
	ttl  time.Duration // as granted: servers raise it with the election timeout
}

// grantLeases grants one lease through each node, and renews them until all have their keys.
func (c *cluster) grantLeases(ctx context.Context, kind string, ttlSeconds int64) ([]lease, error) {
	var renewing sync.WaitGroup
	defer renewing.Wait()
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	var leases []lease
	for node, client := range c.clients {
		resp, err := client.etcd.Grant(ctx, ttlSeconds)
		if err != nil {
			return nil, fmt.Errorf("failed to grant a lease: %w", err)
		}
		l := lease{id: resp.ID, name: fmt.Sprint(kind, "/", node), ttl: time.Duration(resp.TTL) * time.Second}
		renewing.Go(func() { c.keepAlive(ctx, l, node) })
		for region := range c.Nodes {
			if _, err := client.etcd.Put(ctx, key(region, l.name), "", clientv3.WithLease(l.id)); err != nil {
				return nil, fmt.Errorf("failed to attach a key to a lease before the fault: %w", err)
			}
		}
		leases = append(leases, l)
	}
	return leases, nil
}

// keepAlive renews a lease until ctx ends or the lease is gone. After a failure it moves to the next
// node, as a client with several endpoints does.
func (c *cluster) keepAlive(ctx context.Context, l lease, node int) {
	tick := time.NewTicker(renewInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		for c.clients[node].drained.Load() {
			node = (node + 1) % len(c.clients)
		}
		renewCtx, cancel := context.WithTimeout(ctx, renewTimeout)
		_, err := c.clients[node].etcd.KeepAliveOnce(renewCtx, l.id)
		cancel()
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return
		} else if err != nil {
			node = (node + 1) % len(c.clients)
		}
	}
}

// countLost counts the leases that miss a key. It runs after the fault and waits for the cluster to serve.
func (c *cluster) countLost(ctx context.Context, leases []lease) (lost int, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	for _, l := range leases {
		for region := range c.Nodes {
			var found bool
			var last error
			if err := proc.Poll(ctx, round, func() (bool, error) {
				found, last = c.clients[c.leader].exists(ctx, key(region, l.name))
				return last == nil, nil
			}); err != nil {
				return 0, fmt.Errorf("the cluster does not serve after the fault: %w", errors.Join(err, last))
			}
			if !found {
				lost++
				break
			}
		}
	}
	return lost, nil
}

// overdueAfter allows for one election just before the lease expires. The election takes up to two election
// timeouts, etcd's new leader restarts the TTL and adds a third, and the fourth is for the revocation.
func (l lease) overdueAfter(election time.Duration) time.Duration { return 2*l.ttl + 4*election }

// countOverdue waits until leases abandoned just now are overdue, and counts those of which any node still returns a key.
// A failed read is no evidence; the load counts such failures.
func (c *cluster) countOverdue(ctx context.Context, leases []lease) (int, error) {
	election := c.cell.condition.electionTimeout()
	if election > faultDuration/4 {
		return 0, nil // the cell is over before a lease could be overdue
	}
	if err := proc.Wait(ctx, c.cell.condition.grace()+leases[0].overdueAfter(election)); err != nil {
		return 0, err
	}
	var mu sync.Mutex
	overdue := map[int64]bool{}
	var reads sync.WaitGroup
	for _, client := range c.clients {
		for region := range c.Nodes {
			reads.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, client.timeout)
				defer cancel()
				resp, err := client.etcd.Get(ctx, key(region, abandoned), clientv3.WithPrefix())
				if err != nil {
					return
				}
				mu.Lock()
				defer mu.Unlock()
				for _, kv := range resp.Kvs {
					overdue[kv.Lease] = true
				}
			})
		}
	}
	reads.Wait()
	return len(overdue), nil
}

// The kinds of leases, as key prefixes.
const kept, abandoned = "kept", "abandoned"

func (c *client) exists(ctx context.Context, key string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	resp, err := c.etcd.Get(ctx, key)
	return err == nil && len(resp.Kvs) > 0, err
}
