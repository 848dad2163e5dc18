package node

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"

	"braid/pd/early"
)

// Writes on three nodes take one round, and survive a restart.
func TestEarlyCuts(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, splitAt("m"))
	c.start(c.nodes...)
	kept := func(n *testNode) float64 {
		var m dto.Metric
		if err := n.n.metrics.earlyCuts.WithLabelValues(early.Kept.String()).Write(&m); err != nil {
			t.Fatal(err)
		}
		return m.GetCounter().GetValue()
	}
	writes := 0
	c.eventually("early cuts to be kept", func() bool {
		writes++
		c.nodes[writes%3].put("a", strconv.Itoa(writes))
		if got := c.nodes[(writes+1)%3].get("a"); got != strconv.Itoa(writes) {
			t.Fatalf("read %s after write %d", got, writes)
		}
		return kept(c.nodes[0])+kept(c.nodes[1])+kept(c.nodes[2]) >= 10
	})
	revision := c.nodes[0].put("z", "last")
	c.restart(c.nodes...)
	if got, next := c.nodes[1].get("z"), c.nodes[2].put("a", "next"); got != "last" || next != revision+1 {
		t.Errorf("after the restart: %q, and revision %d follows %d", got, next, revision)
	}
}

// Two of these puts are too many bytes for an early cut of a store that has CPU to spare.
func TestBatchesAreEarlyWhileCPUIsShort(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	const clients, puts, valueBytes = 12, 12, 33 << 10
	c, began := newCluster(t, 3, slowElections), time.Now()
	c.tune.CPUUsed = func() time.Duration { return 1024 * time.Since(began) }
	c.start(c.nodes...)
	c.eventually("most cuts are early", func() bool {
		leader := c.awaitLeadersTogether()
		counts := func() (kept, all float64) {
			return leader.scrapeValue(`braid_pd_early_cuts_total{outcome="kept"}`), leader.scrapeValue("braid_pd_cut_duration_seconds_count")
		}
		keptBefore, allBefore := counts()
		group, ctx := errgroup.WithContext(within(t))
		for client := range clients {
			group.Go(func() (err error) {
				for i := 0; i < puts && err == nil; i++ {
					_, err = leader.kv.Put(ctx, &pb.PutRequest{Key: fmt.Append(nil, client), Value: make([]byte, valueBytes)})
				}
				return err
			})
		}
		c.noError(group.Wait())
		kept, all := counts()
		t.Logf("%v of %v cuts were early", kept-keptBefore, all-allBefore)
		if kept-keptBefore > 0.8*(all-allBefore) {
			return true
		}
		time.Sleep(time.Second) // until the next sample of the CPU
		return false
	})
}
