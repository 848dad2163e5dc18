//go:build linux

package leases

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// leaders returns how many regions a node leads.
func leaders(c *tc.Cluster, n *proc.Node) int {
	stores := c.Stores().Stores
	return stores[slices.IndexFunc(stores, func(s tc.Store) bool { return s.Name == n.Name })].Leaders
}

// A leader's crash restarts the timers of its leases. They would never expire if it got its regions back each time.
func TestLeasesExpireBesideACrashLoop(t *testing.T) {
	if !*long {
		t.Skip("needs -long")
	}
	if *control {
		t.Skip("etcd has one leader")
	}
	const (
		// uptime is enough for the scheduler to return leaders, and shorter than the leases.
		uptime, ttl = 12 * time.Second, 20 * time.Second
		// The first restart is forgiven, so the timers restart twice. They then run out despite a third crash.
		crashes = 3
		// penalty is for how long a third crash makes it a last choice, and a minute to spare.
		penalty = 2*time.Minute + time.Minute
	)
	// Leases are placed by the hash of their ID, so these regions have equal shares. With three replicas, leaders spread.
	var splits []string
	for first := 0x10; first <= 0xf0; first += 0x10 {
		splits = append(splits, fmt.Sprintf("0x%02x", first))
	}
	c := newCluster(t, 4, "--region-replicas=3", "--region-split-keys="+strings.Join(splits, ",")).StartAll()
	pdLeader := c.Leader()
	victim := c.Nodes[(slices.Index(c.Nodes, pdLeader)+1)%len(c.Nodes)]
	c.Flags = c.ConnectFlags(pdLeader)
	awaitLeaders := func(b tc.Bounds) {
		b.Eventually(t, victim.Name+" leads", func(context.Context) error {
			if leaders(c, victim) == 0 {
				return errors.New("it leads no region")
			}
			return nil
		})
	}
	awaitLeaders(bounds)

	const granted = 200
	client := c.Client(pdLeader)
	for range granted {
		tc.Value(client.Grant(bounds.Context(t), int64(ttl.Seconds())))(t)
	}
	began := time.Now()
	for crash := 1; crash <= crashes; crash++ {
		c.KillNodes(victim)
		time.Sleep(3 * time.Second) // its regions elect other leaders
		c.StartNodes(victim)
		time.Sleep(uptime)
		led, alive := leaders(c, victim), len(tc.Value(client.Leases(bounds.Context(t)))(t).Leases)
		t.Logf("after %.0f s and crash %d, it leads %d regions, and %d of %d leases are alive", time.Since(began).Seconds(), crash, led, alive, granted)
		if crash > 1 && led > 0 {
			t.Errorf("%s got leaders back after crash %d", victim.Name, crash)
		}
		if crash == crashes && alive > 0 {
			t.Fatalf("%d leases of %v have not expired", alive, ttl)
		}
	}
	awaitLeaders(tc.Bounds{Timeout: penalty, Interval: time.Second})
}
