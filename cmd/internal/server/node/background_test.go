package node

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/corruption/integrity/verifyclient"
)

// newStarvedCluster starts three nodes on which a job that the background budget holds back sleeps for hours. A client of
// the first keeps writing, and written counts its puts of 4 KiB.
func newStarvedCluster(t *testing.T) (c *testCluster, written *atomic.Int64) {
	c, written = newCluster(t, 3), new(atomic.Int64)
	c.tiny()
	c.tune.backgroundCPUs = func() float64 { return 1e-7 }
	c.start(c.nodes...)
	ctx, cancel := context.WithCancel(t.Context())
	client := c.nodes[0].client()
	var writer sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		writer.Wait()
	})
	writer.Go(func() {
		for value := make([]byte, 4<<10); ctx.Err() == nil; {
			rand.Read(value)
			_, err := client.Put(ctx, fmt.Sprint("w/", written.Load()), string(value))
			if err == nil { // it fails without a quorum
				written.Add(1)
			}
		}
	})
	return c, written
}

func (c *testCluster) awaitWrites(written *atomic.Int64, puts int64) {
	c.t.Helper()
	goal := written.Load() + puts
	c.eventually("the writes go on", func() bool { return written.Load() >= goal })
}

func TestBudgetHoldsBackOnlyWhatCanWait(t *testing.T) {
	t.Parallel()
	c, written := newStarvedCluster(t)
	c.awaitWrites(written, 600) // ten memtables, of which four would stall the writes
	first, last := c.nodes[0], c.nodes[2]

	ctx, cancel := context.WithCancel(within(t))
	defer cancel()
	compared := make(chan error, 1)
	go func() {
		compared <- verifyclient.NewReport(nil).Continue(ctx, first.conn, verifyclient.Options{Silence: patience, Progress: func(int64, int64) {}})
	}()

	client := first.client()
	lease := mustDo[*clientv3.LeaseGrantResponse](t)(client.Grant(within(t), 1))
	events := client.Watch(within(t), "leased", clientv3.WithRev(1))
	mustDo[*clientv3.PutResponse](t)(client.Put(within(t), "leased", "", clientv3.WithLease(lease.ID)))
	for expired := false; !expired; {
		resp, open := <-events
		if !open {
			t.Fatal("the lease has not expired, or its event has not arrived")
		}
		expired = slices.ContainsFunc(resp.Events, func(e *clientv3.Event) bool { return e.Type == clientv3.EventTypeDelete })
	}

	if len(compared) > 0 {
		t.Fatalf("the comparison was not held back: %v", <-compared)
	}
	c.eventually("a node says that it holds work back", func() bool { return last.n.background.HeldBack() != "" })
	cancel()
	<-compared
	c.eventually("the metric shows the wait", func() bool {
		return strings.Contains(first.probePage("/metrics").Body.String(), `work="comparison"}`)
	})
}

func TestBudgetDoesNotDelayCatchUpByTheLog(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c, written := newStarvedCluster(t)
	absent := c.nodes[2]
	c.stop(absent)
	c.awaitWrites(written, 200)
	c.start(absent)
	c.eventually("the member has caught up", absent.n.health.CaughtUp)
	if installed := absent.n.raft.Stats().SnapshotsInstalled; installed > 0 {
		t.Errorf("it needed %d copies", installed)
	}
}

func TestBudgetDoesNotDelayACopyThatAQuorumNeeds(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c, written := newStarvedCluster(t)
	first, second, absent := c.nodes[0], c.nodes[1], c.nodes[2]
	c.awaitWrites(written, 1000)
	c.stop(absent)
	c.cutLogs(first)
	c.start(absent)
	c.eventually("the copy has begun", func() bool { return len(first.n.raft.Copies())+len(second.n.raft.Copies()) > 0 })
	c.awaitWrites(written, 200)
	if absent.n.health.CaughtUp() {
		t.Fatal("the copy was not held back while the quorum did not need it")
	}
	c.stop(second)
	c.awaitWrites(written, 200)
}
