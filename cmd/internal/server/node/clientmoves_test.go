package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/base/config"
	"braid/pd/pdpb"
)

// TestClientsDuringMoves uses every node while leaders' replicas leave, return and split. It speaks
// plain gRPC, because etcd's client would hide failed requests and broken streams.
func TestClientsDuringMoves(t *testing.T) {
	c := newCluster(t, 4, threeReplicas, splitAt("m"), func(c *config.Config) { c.ElectionMs = 2000 })
	c.start(c.nodes...)
	first := c.nodes[0]
	c.eventually("the member table exists", func() bool { return first.n.oracle.Directory().Cluster != nil })

	var users, watchers sync.WaitGroup
	ctx, cancel := context.WithCancel(within(t))
	moving, stop := context.WithCancel(ctx)
	defer func() { cancel(); users.Wait(); watchers.Wait() }()
	spawn := func(wg *sync.WaitGroup, n *testNode, f func() error) {
		wg.Go(func() {
			if err := f(); err != nil {
				t.Errorf("%s: %v", n.cfg.Name, err)
			}
		})
	}
	defer stop()
	for _, n := range c.nodes {
		spawn(&users, n, func() error { return n.useUntil(ctx, moving.Done()) })
		spawn(&watchers, n, func() error { return n.watchEveryRevision(ctx) })
	}
	for i, key := range []string{"a", "x", "a", "x", "a", "x"} {
		c.moveLeaderReplica(key, func() {
			if i%3 != 2 {
				return
			}
			n := c.nodes[i%len(c.nodes)]
			spawn(&watchers, n, func() error { return n.watchEveryRevision(ctx) })
			if _, _, err := n.splitRegion(ctx, []byte(key+"2")); err != nil {
				t.Fatal(err)
			}
		})
	}
	stop()
	users.Wait()
	rev := first.put(lastKey, "")
	watchers.Wait()
	for _, n := range c.nodes[1:] {
		if got, want := n.hash(rev).Hash, first.hash(rev).Hash; got != want {
			t.Errorf("%s: hash %x, want %x", n.cfg.Name, got, want)
		}
	}
}

// TestLearnerWithoutReplicasServesReads checks that a new member's first serializable read sees earlier writes.
func TestLearnerWithoutReplicasServesReads(t *testing.T) {
	skipIfShort(t)
	t.Parallel() // it mostly waits
	c := newCluster(t, 4, threeReplicas, splitAt("m"))
	c.start(c.nodes...)
	c.nodes[0].put("a", "1")
	c.nodes[0].put("x", "2")
	learner := c.startLearner()
	resp, err := learner.kv.Range(within(t), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Serializable: true})
	if replicas := len(learner.n.host.All()); err != nil || resp.Count != 2 || replicas != 0 {
		t.Fatalf("a learner with %d replicas read %v, %v, want 2 keys", replicas, resp, err)
	}
}

// moveLeaderReplica moves the leading replica of a key's region to a node that has none.
func (c *testCluster) moveLeaderReplica(key string, meanwhile func()) {
	c.t.Helper()
	admin := c.nodes[0].n
	region := func() pdpb.Descriptor {
		d, _ := admin.oracle.Directory().Find([]byte(key))
		return d
	}
	d := region()
	from, to := -1, slices.IndexFunc(c.nodes, func(n *testNode) bool { return !d.HasRole(n.n.self, pdpb.Voter) })
	c.eventually("the region has a leader", func() bool {
		from = slices.IndexFunc(c.nodes, func(n *testNode) bool {
			r := n.n.host.Get(d.ID)
			return r != nil && r.Leading()
		})
		return from >= 0
	})
	source, target := c.nodes[from].n.self, c.nodes[to].n.self
	if err := admin.membership.MoveRegion(within(c.t), uint64(d.ID), uint64(source), uint64(target)); err != nil {
		c.t.Fatal(err)
	}
	meanwhile()
	c.eventually("the replica has moved", func() bool {
		d := region()
		_, remains := d.PeerOn(source)
		return !remains && len(admin.oracle.Directory().Cluster.Moves) == 0
	})
}

// useUntil writes, reads and renews a lease until stop is closed or a request fails.
func (n *testNode) useUntil(ctx context.Context, stop <-chan struct{}) error {
	leases := pb.NewLeaseClient(n.conn)
	ttl := int64(3)
	if testing.Short() {
		ttl = 60 // the lease is renewed once per round, which can take seconds under the race detector
	}
	lease, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: ttl})
	if err != nil {
		return err
	}
	keepAlive, err := leases.LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	var longest time.Duration
	for round := 0; ; round++ {
		select {
		case <-stop:
			n.t.Logf("%s: %d rounds, the longest took %v", n.cfg.Name, round, longest)
			return nil
		case <-time.After(10 * time.Millisecond):
		}
		began := time.Now()
		txn := &pb.TxnRequest{}
		var key []byte
		for _, prefix := range []string{"a", "x", "ax"}[round%3] {
			key = fmt.Appendf(nil, "%c%d", prefix, n.i)
			put := &pb.PutRequest{Key: key, Value: fmt.Append(nil, round), Lease: lease.ID}
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		}
		written, err := n.kv.Txn(ctx, txn)
		if err != nil {
			return fmt.Errorf("write: %w", err)
		}
		serializable := round%2 == 1
		read, err := n.kv.Range(ctx, &pb.RangeRequest{Key: key, Serializable: serializable})
		if err != nil || !serializable && (len(read.Kvs) != 1 || read.Kvs[0].ModRevision != written.Header.Revision) {
			return fmt.Errorf("read after revision %d: %v, %v", written.Header.Revision, read, err)
		}
		sendErr := keepAlive.Send(&pb.LeaseKeepAliveRequest{ID: lease.ID})
		if renewed, err := keepAlive.Recv(); sendErr != nil || renewed.GetTTL() <= 0 {
			return fmt.Errorf("keepalive: %v, %v", renewed, errors.Join(sendErr, err))
		}
		longest = max(longest, time.Since(began))
	}
}

const lastKey = "last"

// watchEveryRevision checks that every revision through the put of lastKey arrives once, and that each
// event's previous value is the event before it.
func (n *testNode) watchEveryRevision(ctx context.Context) error {
	stream, err := pb.NewWatchClient(n.conn).Watch(ctx)
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: 1, PrevKv: true}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
		return err
	}
	rev, modified := int64(1), map[string]int64{}
	for modified[lastKey] == 0 {
		resp, err := stream.Recv()
		if err != nil || resp.Canceled {
			return fmt.Errorf("watch ended after revision %d: %v, %v", rev, resp, err)
		}
		for i, e := range resp.Events {
			key := string(e.Kv.Key)
			if i == 0 || e.Kv.ModRevision != rev {
				rev++
			}
			if e.Kv.ModRevision != rev || e.PrevKv.GetModRevision() != modified[key] {
				return fmt.Errorf("got %v, want revision %d and previous revision %d", e, rev, modified[key])
			}
			modified[key] = rev
		}
	}
	return nil
}
