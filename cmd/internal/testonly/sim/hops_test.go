package sim

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"

	"braid/internal/raftid"
	"braid/region/regionpb"
	"braid/router"
)

// hopSteps is the length of a hop. A sync takes one step and all else none, so a request's steps tell how many of each
// it has waited for in sequence.
const hopSteps = 10

// cost is the sequential hops and syncs of a request, with the two hops between its client and a gateway.
type cost struct{ hops, syncs int }

// idleCluster is a cluster without faults or clients.
type idleCluster struct {
	*World
	t *testing.T
}

// withIdleCluster runs fn on a cluster whose first store leads pd, and whose second leads nothing.
func withIdleCluster(t *testing.T, stores int, change func(*aim), fn func(idleCluster)) {
	aims[t.Name()] = vary(func(a *aim) {
		a.stores, a.replicas, a.regions = []int{stores}, []int{5}, 3
		a.early, a.direct, a.control, a.leases = true, true, true, 0
		change(a)
	})
	defer delete(aims, t.Name())
	cryptotest.SetGlobalRandom(t, 1)
	synctest.Test(t, func(t *testing.T) {
		c := idleCluster{newWorld(Config{Seed: 1, Aim: t.Name()}), t}
		defer c.stopRouters()
		c.calm, c.quiet = true, true
		c.await("the cluster version", c.raised)
		pd := c.stores[0]
		c.lead(raftid.PDGroup, pd)
		for i, d := range slices.Clone(c.regions) {
			leader := pd
			if stores > len(d.Peers) {
				leader = c.stores[2+i] // another voter of pd, so that the order comes in one hop
			}
			c.lead(d.ID, leader)
		}
		fn(c)
	})
}

// await runs the cluster until a condition holds.
func (c idleCluster) await(what string, done func() bool) {
	c.t.Helper()
	for round := 0; !done(); round++ {
		if c.err != nil || round == healRounds {
			c.t.Fatalf("waiting for %s: %v\n%s", what, c.err, c.describe())
		}
		c.calmRound(round)
	}
}

func (c idleCluster) leaderOf(id raftid.GroupID) *store {
	for _, s := range c.stores {
		if g := s.groups[id]; s.up && g != nil && g.leading {
			return s
		}
	}
	return nil
}

func (c idleCluster) lead(id raftid.GroupID, to *store) {
	c.await(fmt.Sprintf("store %d to lead group %d", to.i, id), func() bool {
		leader := c.leaderOf(id)
		if peer, _ := c.descriptor(id).PeerOn(to.id); leader != nil && leader != to {
			leader.groups[id].in.Transfer, leader.groups[id].ready = peer.Replica, true
		}
		return leader == to
	})
}

// measure sends a request through a store's router, after the cluster has come to rest.
func (c idleCluster) measure(via *store, send func(context.Context, *router.Router) error) cost {
	c.t.Helper()
	rounds := 0
	c.await("a pause", func() bool { rounds++; return rounds > 60 })
	c.net.hop = hopSteps
	defer func() { c.net.hop = 0 }()
	done, began := false, c.stats.Steps
	c.check.route(via, &request{over: func(err error) {
		if done = true; err != nil {
			c.t.Errorf("the request failed: %v", err)
		}
	}}, send)
	for ; c.stats.Steps-began < 100*hopSteps; c.stats.Steps++ {
		for _, s := range c.stores {
			if s.up {
				s.disk.Flush(-1)
			}
		}
		const passes = 8 // more than there are hand-overs within a store
		for range passes {
			c.deliverDue()
			for _, s := range c.stores {
				if s.up {
					c.work(s, 40)
				}
			}
			c.stepRouters(time.Microsecond)
		}
		if steps := c.stats.Steps - began; done {
			return cost{2 + steps/hopSteps, steps % hopSteps}
		}
	}
	c.t.Fatalf("the request has not ended: %v\n%s", c.err, c.describe())
	return cost{}
}

// operations measures each kind of request. Keys lie in the first two regions, and the lease's record in the last.
func (c idleCluster) operations(via *store) map[string]cost {
	lease := int64(1)
	for !c.regions[len(c.regions)-1].Span.Contains(regionpb.LeasePlace(lease)) {
		lease++
	}
	txn := func(ops ...*pb.RequestOp) func(context.Context, *router.Router) error {
		return func(ctx context.Context, r *router.Router) error {
			_, err := r.Txn(ctx, &pb.TxnRequest{Success: ops})
			return err
		}
	}
	put, other, leased := plainPut(key(0), []byte("a")), plainPut(key(keysPerRegion), []byte("b")), plainPut(key(1), []byte("c"))
	leased.GetRequestPut().Lease = lease
	grant := func(ctx context.Context, r *router.Router) error {
		_, err := r.LeaseGrant(ctx, lease, 3600)
		return err
	}
	revoke := func(ctx context.Context, r *router.Router) error {
		_, err := r.LeaseRevoke(ctx, lease)
		return err
	}
	costs := map[string]cost{}
	for range 2 { // the first time, the gateway finds the leaders
		costs["put"] = c.measure(via, txn(put))
		costs["get"] = c.measure(via, txn(getOp(key(0))))
		costs["two regions"] = c.measure(via, txn(put, other))
		costs["grant"] = c.measure(via, grant)
		costs["first put"] = c.measure(via, txn(leased))
		costs["later put"] = c.measure(via, txn(leased))
		costs["revoke"] = c.measure(via, revoke)
	}
	return costs
}

// TestHopsAndSyncs keeps the table in docs/design/early-cuts.md true. The client's node leads nothing. A put takes
// 4 hops and 1 sync on etcd.
func TestHopsAndSyncs(t *testing.T) {
	oneRound := map[string]cost{
		"put": {6, 1}, "get": {6, 0}, "two regions": {6, 1}, "grant": {6, 1}, "first put": {8, 1}, "later put": {6, 1}, "revoke": {8, 1},
	}
	twoRoundsAtOneLeader := map[string]cost{
		"put": {8, 2}, "get": {6, 0}, "two regions": {8, 2}, "grant": {8, 2}, "first put": {10, 2}, "later put": {8, 2}, "revoke": {10, 2},
	}
	twoRounds := map[string]cost{
		"put": {10, 2}, "get": {6, 0}, "two regions": {10, 2}, "grant": {10, 2}, "first put": {12, 2}, "later put": {10, 2}, "revoke": {12, 2},
	}
	for _, tc := range []struct {
		name         string
		stores, down int
		want         map[string]cost
	}{
		{"three nodes", 3, 0, oneRound},
		{"three nodes, one down", 3, 1, twoRoundsAtOneLeader},
		{"five nodes", 5, 0, oneRound},
		{"five nodes, one down", 5, 1, oneRound},
		{"five nodes, two down", 5, 2, twoRoundsAtOneLeader},
		{"nine nodes", 9, 0, twoRounds},
	} {
		t.Run(tc.name, func(t *testing.T) {
			withIdleCluster(t, tc.stores, func(*aim) {}, func(c idleCluster) {
				for _, s := range c.stores[tc.stores-tc.down:] {
					s.crash()
				}
				for name, got := range c.operations(c.stores[1]) {
					if got != tc.want[name] {
						c.t.Errorf("%s: %+v, want %+v", name, got, tc.want[name])
					}
				}
			})
		})
	}
}

// TestSyncsOfABurst counts the syncs that the last of some concurrent puts waits for, on three nodes.
func TestSyncsOfABurst(t *testing.T) {
	for _, tc := range []struct {
		name                   string
		shortOfCPU             int
		puts, valueBytes, want int
	}{
		{"one put", 0, 1, 10, 1},
		{"a batch", 0, 3, 10, 2},
		{"a batch, short of CPU", shortOfCPUPeriod, 3, 10, 1},
		{"large puts, short of CPU", shortOfCPUPeriod, 3, 300, 2},
	} {
		t.Run(tc.name, func(t *testing.T) {
			limits := func(a *aim) { a.singleEarly, a.shortOfCPU = true, tc.shortOfCPU }
			withIdleCluster(t, 3, limits, func(c idleCluster) {
				burst := func(ctx context.Context, r *router.Router) error {
					var puts errgroup.Group
					for i := range tc.puts {
						puts.Go(func() error {
							_, err := r.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{plainPut(key(i), make([]byte, tc.valueBytes))}})
							return err
						})
					}
					return puts.Wait()
				}
				c.measure(c.stores[1], burst) // the gateway finds the leaders
				if got := c.measure(c.stores[1], burst); got.syncs != tc.want {
					c.t.Errorf("%+v, want %d syncs", got, tc.want)
				}
			})
		})
	}
}
