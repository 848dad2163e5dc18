package node

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/base/config"
	"braid/pd/membership"
	"braid/region/regionpb"
)

// hastenScheduler makes ticks short, and any load worth spreading.
func (c *testCluster) hastenScheduler() {
	p := &c.tune.scheduler
	p.Interval, p.LoadFloor, p.BusyShare = 150*time.Millisecond, 10, 0
	p.CoreWrites = 0
}

// repeat makes requests until stop is called. They may fail only because of that.
func repeat(t *testing.T, request func(ctx context.Context, i int) error) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			if err := request(ctx, i); err != nil && ctx.Err() == nil {
				t.Errorf("request %d: %v", i, err)
				return
			}
			if i%16 == 0 {
				<-time.After(time.Millisecond)
			}
		}
	})
	return func() { cancel(); wg.Wait() }
}

func TestRenewalsSplitAtLeasePlacesAndMergeAgain(t *testing.T) {
	skipIfShort(t)
	const leases = 60
	c := newCluster(t, 3, splitAt("\xff"), leadersApart)
	c.hastenScheduler()
	c.tune.scheduler.Interval, c.tune.scheduler.Rest, c.tune.scheduler.LoadFloor = 50*time.Millisecond, 200*time.Millisecond, 50
	c.start(c.nodes...)
	n := c.nodes[c.pdLeader()].n
	places := map[string]bool{}
	for id := int64(1); id <= leases; id++ {
		if _, _, _, err := n.leases.Grant(within(t), id, 600); err != nil {
			t.Fatal(err)
		}
		places[string(regionpb.LeasePlace(id))] = true
	}
	stop := repeat(t, func(ctx context.Context, i int) error {
		_, err := n.leases.Renew(ctx, int64(1+i%leases))
		return err
	})
	defer stop()
	c.awaitLed("renewals alone", func(led []int) bool { return slices.Min(led) >= 1 })
	for _, d := range n.oracle.Regions() {
		if d.AutoSplit != places[string(d.Span.Start)] {
			t.Errorf("%v: automatic boundary: %t", &d, d.AutoSplit)
		}
	}
	stop()
	c.eventually("only the manual boundary is left", func() bool {
		list := n.oracle.Regions()
		return len(list) == 2 && string(list[1].Span.Start) == "\xff"
	})
}

func TestHotKeyIsExplainedOnEveryNode(t *testing.T) {
	skipIfShort(t)
	c := newCluster(t, 3)
	c.hastenScheduler()
	c.start(c.nodes...)
	defer repeat(t, func(ctx context.Context, _ int) error {
		_, err := c.nodes[0].kv.Put(ctx, &pb.PutRequest{Key: []byte("counter")})
		return err
	})()
	for _, n := range c.nodes {
		c.eventually("the hot key is named", func() bool {
			x, err := n.n.membership.ExplainRegion(within(t), []byte("a"))
			return err == nil && strings.Contains(strings.Join(x.Reasons, "\n"), `a single hot key: "counter"`)
		})
	}
	if list := c.nodes[0].n.oracle.Regions(); len(list) != 1 {
		t.Errorf("%d regions", len(list))
	}
}

func TestRepairWaitsWhilePaused(t *testing.T) {
	c := newCluster(t, 4, threeReplicas, splitAt("g", "n", "t"), func(c *config.Config) { c.StoreRepairAfter = 100 * time.Millisecond })
	c.hastenScheduler()
	c.start(c.nodes...)
	at := c.pdLeader()
	victim, n := c.nodes[at].n.self, c.nodes[(at+1)%4].n
	held := func() (regions int) {
		for g := range membership.Groups(n.oracle.Directory()) {
			if _, ok := g.PeerOn(victim); ok && g.ID != n.oracle.Group() {
				regions++
			}
		}
		return regions
	}
	if err := n.membership.PauseScheduler(within(t), true); err != nil {
		t.Fatal(err)
	}
	c.stop(c.nodes[at])
	c.eventually("the next scheduler finds the store lost", func() bool {
		st, _ := n.membership.SchedulerStatus(within(t)) // fails during the election
		return strings.Contains(st.String(), `"lost"`)
	})
	<-time.After(3 * c.tune.scheduler.Interval)
	if st, err := n.membership.SchedulerStatus(within(t)); err != nil || !st.Paused || st.OperatorsStarted != 0 || held() != 3 {
		t.Fatalf("while paused: %d replicas on the lost store, %v, %v", held(), st, err)
	}
	if err := n.membership.PauseScheduler(within(t), false); err != nil {
		t.Fatal(err)
	}
	c.eventually("its replicas are replaced", func() bool { return held() == 0 })
}
