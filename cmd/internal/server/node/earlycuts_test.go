package node

import (
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"
)

// Two of these puts are too many bytes for an early cut of a store that has CPU to spare.
func TestBatchesAreEarlyWhileCPUIsShort(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	const clients, puts, valueBytes = 12, 12, 33 << 10
	c, began := newCluster(t, 3), time.Now()
	c.tune.CPUUsed = func() time.Duration { return 1024 * time.Since(began) }
	c.start(c.nodes...)
	c.eventually("most cuts are early", func() bool {
		leader := c.awaitLeadersTogether()
		counts := func() (early, all float64) {
			return leader.scrapeValue(`braid_pd_early_cuts_total{outcome="kept"}`), leader.scrapeValue("braid_pd_cut_duration_seconds_count")
		}
		earlyBefore, allBefore := counts()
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
		early, all := counts()
		t.Logf("%v of %v cuts were early", early-earlyBefore, all-allBefore)
		if early-earlyBefore > 0.8*(all-allBefore) {
			return true
		}
		time.Sleep(time.Second) // until the next sample of the CPU
		return false
	})
}
