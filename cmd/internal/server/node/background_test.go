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

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/corruption/integrity/verifyclient"
	"braid/mvcc"
)

// newStarvedCluster starts three nodes on which a job that the background budget holds back sleeps for hours. A client of
// the first keeps writing, and written counts its puts of 4 KiB.
func newStarvedCluster(t *testing.T) (c *testCluster, written *atomic.Int64) {
	c = newCluster(t, 3)
	c.starve()
	return c, c.startWriting()
}

func (c *testCluster) starve() {
	c.tiny()
	c.tune.backgroundCPUs = func() float64 { return 1e-7 }
}

func (c *testCluster) startWriting() (written *atomic.Int64) {
	t, written := c.t, new(atomic.Int64)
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
	return written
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

// beginCollection compacts more history than MVCC GC can remove in one slice, and returns the compaction revision.
func (n *testNode) beginCollection() mvcc.Revision {
	n.t.Helper()
	client, puts := n.client(), make([]clientv3.Op, 128)
	for i := range puts {
		puts[i] = clientv3.OpPut(fmt.Sprint("old/", i), "")
	}
	var rev int64
	for range 200 {
		rev = mustDo[*clientv3.TxnResponse](n.t)(client.Txn(within(n.t)).Then(puts...).Commit()).Header.Revision
	}
	n.compact(rev, false)
	return mvcc.Revision(rev)
}

func (c *testCluster) awaitHeldCollection(rev mvcc.Revision, written *atomic.Int64) {
	c.t.Helper()
	c.awaitWrites(written, 200)
	for _, n := range c.nodes {
		c.eventually("MVCC GC is held back", func() bool { return n.n.background.HeldBack() != "" })
		if n.collected() >= rev {
			c.t.Fatalf("MVCC GC was not held back on %s", n.cfg.Name)
		}
	}
}

func TestBudgetDoesNotDelayWhatFreesADisk(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3)
	c.starve()
	first, last := c.nodes[0], c.nodes[2]
	disk := last.limitDisk(16 << 30)
	written := c.startWriting()
	rev := first.beginCollection()
	c.awaitHeldCollection(rev, written)

	headroom := last.n.space.Data.Sample().Headroom
	disk.foreign.Add(disk.available() - headroom*5/2)
	c.eventually("the member that is short of space collects", func() bool { return last.collected() >= rev })
	mustDo[*clientv3.DefragmentResponse](t)(last.client().Defragment(within(t), last.cfg.AdvertiseClientURLs[0].Host))
	if first.collected() >= rev {
		t.Fatal("a member with space was not held back")
	}
	disk.foreign.Add(disk.available() - headroom*3/4)
	c.eventually("a full disk ends the wait on every member", func() bool { return first.collected() >= rev })
}

func TestBudgetDoesNotLetGarbagePileUp(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c, written := newStarvedCluster(t)
	first := c.nodes[0]
	rev := first.beginCollection()
	c.awaitHeldCollection(rev, written)
	later := rev
	c.eventually("a later compaction hurries MVCC GC", func() bool {
		later++ // a collection may begin after the first of them
		c.awaitWrites(written, 1)
		first.compact(int64(later), false)
		return first.collected() >= rev
	})
}

// Continuous backups read the same stream as standbys.
func TestBudgetDoesNotDelayAChangeStream(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	sources := newCluster(t, 1)
	sources.starve()
	source := sources.nodes[0]
	var clients atomic.Bool
	sources.tune.backgroundCPUs = func() float64 {
		if clients.Load() {
			return 1e-7
		}
		return 1 // for the standby's snapshot
	}
	written := sources.startWriting()
	standbys := newCluster(t, 1, func(cfg *config.Config) { cfg.Standby.Source = source.cfg.ListenClientURLs })
	standbys.starve()
	standby := standbys.nodes[0]
	standbys.start(standby)
	follow := func(rev int64) {
		standbys.eventually("the standby follows", func() bool { return standby.n.standby.Report().Revision >= rev })
	}
	follow(source.put("k", ""))
	clients.Store(true)
	sources.awaitHeldCollection(source.beginCollection(), written)
	sources.awaitWrites(written, 600)
	follow(source.put("k", ""))
}

func TestLogShowsWhatHoldsEtcdsCommandsBack(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c, written := newStarvedCluster(t)
	first := c.nodes[0]
	c.awaitHeldCollection(first.beginCollection(), written)
	ctx, cancel := context.WithCancel(within(t))
	var defragmenting sync.WaitGroup
	defer defragmenting.Wait()
	defer cancel()
	maintenance := pb.NewMaintenanceClient(first.conn)
	mustDo[pb.Maintenance_SnapshotClient](t)(maintenance.Snapshot(ctx, &pb.SnapshotRequest{}))
	defragmenting.Go(func() {
		_, err := maintenance.Defragment(ctx, &pb.DefragmentRequest{})
		if ctx.Err() == nil {
			t.Errorf("the defragmentation has ended with %v", err)
		}
	})
	for _, message := range []string{"database snapshot in progress", "defragmentation in progress"} {
		c.eventually("the log has a cause with: "+message, func() bool {
			lines := first.logs.FilterMessage(message).FilterFieldKey("held-back-by")
			return lines.Len() > lines.FilterField(zap.String("held-back-by", "")).Len()
		})
	}
}
