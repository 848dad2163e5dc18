//go:build linux

package shapes

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	tc "braid/cmd/tests/testcluster"
)

const (
	// Each node holds 2.3 GiB of values. Its limit includes its page cache.
	uncachedKeys, uncachedValueBytes = 600_000, 4 << 10
	uncachedLimit                    = 768 << 20
)

// TestUncachedGets measures linearizable gets of a store that is three times as large as a node's memory.
func TestUncachedGets(t *testing.T) {
	keys, all := scaled(uncachedKeys), systems(t, usualRegions)
	key := func(i int) string { return fmt.Sprintf("%s%07d", spread(i, keys), i) }
	var stores []*store
	for _, sys := range all {
		if sys.bin == tc.Etcd(t) {
			// etcd keeps 5,000 log entries in memory, which would be all the data. A stall near its limit must not
			// cause an election, because that fails a write.
			sys.args = append(sys.args, "--snapshot-catchup-entries=100", "--election-timeout=10000")
		}
		c := tc.New(t, bounds, sys.bin, 3, sys.args...)
		for _, n := range c.Nodes {
			n.Wrap = bounds.MemoryCgroup(t, uncachedLimit)
		}
		t.Cleanup(func() { c.KillNodes(c.Running()...) }) // before their cgroups are removed
		s := &store{c.StartAll(), c.Nodes}
		s.putAll(keys, uncachedValueBytes, key)
		stores = append(stores, s)
		t.Logf("%s is filled", sys.name)
	}
	printRounds("Gets", all, func(i int) []figure {
		get := func(clients, gets int) []figure {
			return stores[i].randomGets(clients, scaled(gets/clients), func() string { return key(rand.IntN(keys)) })
		}
		get(1000, 30_000) // the kernel may have evicted the idle pages
		return slices.Concat(get(1000, 60_000), get(16, 16_000))
	})
}

// randomGets has each client read so many keys.
func (s *store) randomGets(clients, gets int, key func() string) []figure {
	group, ctx := errgroup.WithContext(bounds.Context(s.T))
	times, entries := make([]time.Duration, clients*gets), s.clients()
	getOne := func(ctx context.Context, client int) error {
		resp, err := entries[client%len(entries)].Get(ctx, key())
		if err != nil {
			return err
		}
		return expect("keys", len(resp.Kvs), 1)
	}
	cpu, began := s.CPU(), time.Now()
	for client := range clients {
		group.Go(func() error {
			for i := range gets {
				sent := time.Now()
				if err := getOne(ctx, client); err != nil {
					return err
				}
				times[client*gets+i] = time.Since(sent)
			}
			return nil
		})
	}
	tc.Must(s.T, group.Wait())
	took, count := time.Since(began), float64(len(times))
	name := func(what string) string { return fmt.Sprintf("%d clients, %s", clients, what) }
	return []figure{
		{name("per second"), count / took.Seconds()},
		{name("p99 in ms"), percentile(times, 99)},
		{name("CPU in µs"), float64((s.CPU() - cpu).Microseconds()) / count},
	}
}
