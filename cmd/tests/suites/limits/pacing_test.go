package limits

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	tc "braid/cmd/tests/testcluster"
)

const (
	churnKeys       = 1000
	churnValueBytes = 16 << 10
)

// churn overwrites keys with large values, and compacts every two seconds, so that background work never ends.
type churn struct {
	puts, revision atomic.Int64
	workers        *errgroup.Group
	ctx            context.Context
	cancel         context.CancelFunc
}

func startChurn(t *testing.T, cli *clientv3.Client, perSecond rate.Limit) *churn {
	c := &churn{}
	c.ctx, c.cancel = context.WithCancel(t.Context())
	c.workers, c.ctx = errgroup.WithContext(c.ctx)
	limiter := rate.NewLimiter(perSecond, 1)
	for range 32 {
		c.workers.Go(func() error {
			for limiter.Wait(c.ctx) == nil {
				i := int(c.puts.Add(1))
				resp, err := cli.Put(c.ctx, fillKey("churn/", i%churnKeys), fillValue(i, churnValueBytes))
				if err != nil {
					return fmt.Errorf("put %d: %w", i, err)
				}
				c.revision.Store(resp.Header.Revision)
			}
			return nil
		})
	}
	c.workers.Go(func() error {
		var compacted int64
		for every := rate.NewLimiter(rate.Every(2*time.Second), 1); every.Wait(c.ctx) == nil; {
			revision := c.revision.Load()
			if revision <= compacted {
				continue
			}
			if _, err := cli.Compact(c.ctx, revision); err != nil {
				return fmt.Errorf("compaction: %w", err)
			}
			compacted = revision
		}
		return nil
	})
	return c
}

// write returns when so many more bytes have been put, and fails the test if a request fails.
func (c *churn) write(t *testing.T, bytes int64) {
	t.Helper()
	for goal := c.puts.Load() + bytes/churnValueBytes; c.puts.Load() < goal; time.Sleep(bounds.Interval) {
		if c.ctx.Err() != nil {
			t.Fatal(c.workers.Wait())
		}
	}
}

func (c *churn) stop(t *testing.T) {
	t.Helper()
	c.cancel()
	if err := c.workers.Wait(); err != nil && !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

func checkNoWriteStall(t *testing.T, c *tc.Cluster) {
	t.Helper()
	for _, n := range c.Nodes {
		tc.Must(t, tc.CheckMetric(bounds.Context(t), n.ClientURL(), "braid_mvcc_engine_write_stalls_total", func(stalls float64) bool { return stalls == 0 }))
	}
}

// Clients write twice the size of the disk, slowly enough for background work to be paced.
func TestPacingOnATightDisk(t *testing.T) {
	const diskBytes = 200e6
	c := newCluster(t, 3)
	mountDisks(c, diskBytes, c.Nodes...)
	start(t, c)
	load := startChurn(t, newClient(t, c.Endpoints()...), 250)
	var peak int64
	for range 100 {
		load.write(t, 2*diskBytes/100)
		peak = max(peak, largestDataDir(c))
	}
	load.stop(t)
	t.Logf("the largest data directory had %d MB", peak/1e6)
	checkNoWriteStall(t, c)
}

// Under as many writes as the nodes take, a member catches up by a snapshot, and all are defragmented.
func TestPacingAtSaturation(t *testing.T) {
	c := newCluster(t, 3)
	start(t, c)
	leader, absent := c.Leader(), c.Nodes[0]
	if absent == leader {
		absent = c.Nodes[1]
	}
	cli := c.Dial(leader)
	load := startChurn(t, cli, rate.Inf)
	c.StopNodes(absent)
	load.write(t, 600<<20) // more than the WAL keeps for an absent follower
	began := time.Now()
	c.StartNodes(absent)
	bounds.Eventually(t, "the snapshot", func(ctx context.Context) error {
		return tc.CheckMetric(ctx, absent.ClientURL(), `braid_raftstore_snapshots_total{result="installed"}`, func(n float64) bool { return n > 0 })
	})
	t.Logf("the snapshot was installed after %v", time.Since(began).Round(time.Millisecond))
	for _, endpoint := range c.Endpoints() {
		began = time.Now()
		_, err := cli.Defragment(bounds.Context(t), endpoint)
		tc.Must(t, err)
		t.Logf("Defragment took %v", time.Since(began).Round(time.Millisecond))
	}
	load.stop(t)
	checkNoWriteStall(t, c)
}
