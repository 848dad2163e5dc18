package history

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// getsPerKey in a burst keeps the search of the keys checker small: it may try every subset of concurrent reads.
	getsPerKey = 6
	// burstRegions shows that a node keeps the gets of its regions apart.
	burstRegions = 2
	// firstBurstClient follows the ordinary clients and the readers of the past.
	firstBurstClient = Clients + 2
)

// startBursts sends many gets at once to one node after another, so that they share reads there.
func (t *Traffic) startBursts(ctx context.Context) error {
	c, err := t.newClient(firstBurstClient)
	if err != nil {
		return err
	}
	t.wg.Go(func() { c.repeat(ctx, c.burst) })
	return nil
}

// burst reports whether its gets were sent. Each is recorded as a client of its own.
func (c *client) burst(ctx context.Context) bool {
	var keys []string
	for _, region := range c.rng.Perm(len(regionLetters))[:burstRegions] {
		for i := range keysPerRegion * getsPerKey {
			keys = append(keys, fmt.Sprint(regionLetters[region], i%keysPerRegion))
		}
	}
	sent := make([]bool, len(keys))
	var wg sync.WaitGroup
	for i, key := range keys {
		one := client{t: c.t, conns: c.conns, at: c.at, rng: rand.New(rand.NewPCG(c.rng.Uint64(), 0))}
		op := &Op{ID: int(c.t.ids.Add(1)), Client: c.id + i, Req: &pb.RangeRequest{Key: []byte(key)}}
		wg.Go(func() {
			sent[i] = one.call(ctx, op)
			if sent[i] {
				c.t.record(op)
			}
		})
	}
	wg.Wait()
	c.at = (c.at + 1) % len(c.conns)
	return sent[0]
}

// withoutBursts returns a history that lacks the gets of Traffic.Bursts.
func (h *History) withoutBursts() *History {
	ops := slices.DeleteFunc(slices.Clone(h.Ops), func(op *Op) bool { return op.Client >= firstBurstClient })
	return &History{Seed: h.Seed, Ops: ops, States: h.States}
}
