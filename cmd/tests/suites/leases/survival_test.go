//go:build linux

package leases

import (
	"errors"
	"flag"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/tests/cpuquota"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var smallNodeLeases = flag.Int("small-node-leases", 1500, "leases in TestSmallNode")

// herd is leases with one key each, which clientv3 keeps alive.
type herd struct {
	c                 *tc.Cluster
	size              int
	renewals, givenUp atomic.Int64
}

func startHerd(c *tc.Cluster, clients, size int, ttl time.Duration) *herd {
	h := &herd{c: c, size: size}
	var holders []*clientv3.Client
	for range clients {
		holders = append(holders, c.Dial(c.Nodes...))
	}
	grants, ctx := errgroup.WithContext(bounds.Context(c.T))
	grants.SetLimit(64) // enough to fill Raft's batches
	for i := range size {
		grants.Go(func() error {
			client := holders[i%clients]
			lease, err := client.Grant(ctx, int64(ttl.Seconds()))
			if err != nil {
				return err
			}
			responses, err := client.KeepAlive(c.T.Context(), lease.ID)
			if err != nil {
				return err
			}
			go func() {
				for range responses {
					h.renewals.Add(1)
				}
				h.givenUp.Add(1)
			}()
			return tc.ErrOf(client.Put(ctx, fmt.Sprint(userKeys.Start, i), "", clientv3.WithLease(lease.ID)))
		})
	}
	tc.Must(c.T, grants.Wait())
	return h
}

// survives checks after some time that every lease is still held.
func (h *herd) survives(d time.Duration) {
	t, cpu, renewals := h.c.T, h.c.CPU(), h.renewals.Load()
	time.Sleep(d)
	cpu, renewals = h.c.CPU()-cpu, h.renewals.Load()-renewals
	t.Logf("%d renewals took %v of CPU time, %v each", renewals, cpu, cpu/time.Duration(max(renewals, 1)))
	left := tc.Value(h.c.KV().Get(bounds.Context(t), userKeys.Start, clientv3.WithPrefix(), clientv3.WithCountOnly()))(t).Count
	if expired, givenUp := int64(h.size)-left, h.givenUp.Load(); expired != 0 || givenUp != 0 {
		t.Errorf("of %d leases, %d expired and the clients gave up %d", h.size, expired, givenUp)
	}
}

func TestSmallNode(t *testing.T) {
	if !*long {
		t.Skip("needs -long")
	}
	const ttl = 10 * time.Second
	for _, user := range []string{"root", "app"} {
		t.Run(user, func(t *testing.T) {
			quotas := &cpuquota.Quotas{Parent: tc.Value(proc.OwnCgroup())(t), Cores: 0.1}
			c := newCluster(t, 1, spread...)
			t.Cleanup(func() { tc.Must(t, errors.Join(c.Kill(), quotas.Remove())) })
			c.Nodes[0].Wrap = tc.Value(quotas.Wrap())(t)
			secure(c.StartAll())
			c.LogIn(user, "pw")
			// Quick grants make the renewals arrive in bursts.
			tc.Must(t, quotas.Enforce(false))
			h := startHerd(c, 1, *smallNodeLeases, ttl)
			tc.Must(t, quotas.Enforce(true))
			h.survives(4 * ttl)
		})
	}
}

func TestLeaderKillAndRollingRestart(t *testing.T) {
	if !*long {
		t.Skip("needs -long")
	}
	const ttl = time.Minute
	c := newCluster(t, 3)
	secure(c.StartAll())
	began := time.Now()
	h := startHerd(c, 10, 20_000, ttl)
	// clientv3 renews after a third of the TTL, so renewals come in waves. Each fault meets the start of one.
	awaitWave := func() { time.Sleep(ttl/3 - time.Since(began)%(ttl/3)) }
	awaitWave()
	leader := c.Leader()
	c.KillNodes(leader)
	c.Leader()
	c.StartNodes(leader)
	for _, n := range c.Nodes {
		awaitWave()
		c.StopNodes(n)
		c.StartNodes(n)
	}
	h.survives(ttl + ttl/3)
}
