package node

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/server/admin"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd"
	"braid/pd/pdpb"
	"braid/region"
	"braid/region/regionpb"
)

// startWithTinyBulk starts a cluster in which a few keys make a large operation.
func startWithTinyBulk(t *testing.T, size int, change ...func(*config.Config)) *testCluster {
	c := newCluster(t, size, change...)
	c.tune.Limits = &region.Limits{TurnKeysMax: 4, BulkKeys: 3, BulkBytes: 256, LockTicksMax: 1 << 20}
	c.tune.bulkKeys, c.tune.bulkBytes = 2, 24
	c.start(c.nodes...)
	for _, n := range c.nodes {
		c.eventually("the level is raised", func() bool { return n.n.oracle.Level() >= pdpb.LevelMembership })
	}
	return c
}

func (n *testNode) swept() uint64 {
	_, total := n.n.host.Totals()
	return total.Swept
}

// describeTxn prints everything of a response that does not depend on the cluster's identity.
func describeTxn(r *pb.TxnResponse) string {
	s := fmt.Sprint(r.Header.GetRevision(), r.Succeeded)
	for _, op := range r.Responses {
		s += fmt.Sprintln(op)
	}
	return s
}

// largeWorkload runs random overlapping deletions and revocations, and returns the responses, events and hash.
func largeWorkload(t *testing.T, n *testNode) (log []string) {
	ctx, c, rng := within(t), n.client(), rand.New(rand.NewPCG(1, 2))
	key := func() string { return string(rune('a' + rng.IntN(26))) }
	span := func() (string, []clientv3.OpOption) {
		a, b := key(), key()
		if rng.IntN(2) == 0 {
			return a, []clientv3.OpOption{clientv3.WithFromKey()} // etcd lets puts overlap such a deletion
		}
		return min(a, b), []clientv3.OpOption{clientv3.WithRange(max(a, b))}
	}
	watch := c.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(2), clientv3.WithPrevKV())
	for round := range 60 {
		lease := clientv3.LeaseID(round + 1)
		mustDo[*pb.LeaseGrantResponse](t)(pb.NewLeaseClient(n.conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(lease), TTL: 3600}))
		var ops []clientv3.Op
		for k := 'a'; k <= 'z'; k++ {
			ops = append(ops, clientv3.OpPut(string(k), fmt.Sprint("value", round, k), clientv3.WithLease(lease*clientv3.LeaseID(min(rng.IntN(4), 1)))))
		}
		mustDo[*clientv3.TxnResponse](t)(c.Txn(ctx).Then(ops...).Commit())
		for ops = nil; len(ops) < 1+round%7; {
			from, opts := span()
			ops = append(ops, []clientv3.Op{
				clientv3.OpDelete(from, opts...),
				clientv3.OpDelete(from, append(opts, clientv3.WithPrevKV())...),
				clientv3.OpDelete(key(), clientv3.WithPrevKV()),
				clientv3.OpGet(from, append(opts, clientv3.WithLimit(int64(rng.IntN(3))))...),
				clientv3.OpPut(key(), "new", clientv3.WithPrevKV()),
				clientv3.OpPut(key(), "", clientv3.WithIgnoreValue()),
				clientv3.OpPut(key(), "", clientv3.WithIgnoreValue(), clientv3.WithIgnoreLease()),
			}[rng.IntN(7)])
		}
		if resp, err := c.Txn(ctx).Then(ops...).Commit(); err == nil {
			log = append(log, describeTxn((*pb.TxnResponse)(resp)))
		} else if !errors.Is(err, rpctypes.ErrDuplicateKey) {
			t.Fatal(err)
		}
		mustDo[*clientv3.LeaseRevokeResponse](t)(c.Revoke(ctx, lease))
		log = append(log, n.all())
	}
	last := n.put("end", "")
	var events []string
	for seen := int64(0); seen < last; {
		resp, ok := <-watch
		if !ok || resp.Err() != nil {
			t.Fatalf("the watch ended at revision %d: %v", seen, resp.Err())
		}
		for _, e := range resp.Events {
			seen = e.Kv.ModRevision
			events = append(events, fmt.Sprint(e.Type, e.Kv, e.PrevKv))
		}
	}
	return append(log, fmt.Sprint(events), fmt.Sprint("hash ", n.hash(0).Hash))
}

// The hash covers the position of each event within its revision.
func TestBulkEffectsEqualListedOnes(t *testing.T) {
	if testing.Short() {
		t.Skip("runs three clusters")
	}
	t.Parallel()
	reference := newCluster(t, 1, singleGroupMode)
	reference.start(reference.nodes...)
	want := largeWorkload(t, reference.nodes[0])
	for name, shape := range map[string]func(*config.Config){"single-group": singleGroupMode, "regions": splitAt("f", "g", "q")} {
		t.Run(name, func(t *testing.T) {
			n := startWithTinyBulk(t, 1, shape).nodes[0]
			for i, got := range largeWorkload(t, n) {
				if got != want[i] {
					t.Fatalf("result %d is\n%s\nwant\n%s", i, got, want[i])
				}
			}
			if state := n.n.host.Get(raftid.FirstRegion).Applied().Meta; len(state) > 0 {
				m := mustDo[*pd.Machine](t)(pd.LoadMachine(state))
				kept := m.Core().String()
				if m.Core().ForgetDecisions(32); m.Core().String() != kept {
					t.Errorf("the position grows with each attempt:\n%s", kept)
				}
			}
			if mismatches := n.logs.FilterMessageSnippet("does not match").Len(); n.swept() < 100 || mismatches > 0 {
				t.Errorf("%d keys were swept, with %d mismatches", n.swept(), mismatches)
			}
		})
	}
}

func TestLargeDeletionThroughNodeWithoutReplica(t *testing.T) {
	if testing.Short() {
		t.Skip("starts four nodes")
	}
	c := newCluster(t, 4, func(c *config.Config) { c.RegionReplicas, c.HeartbeatMs, c.ElectionMs = 3, 100, 2000 })
	c.start(c.nodes...)
	holders, outsider := c.nodes[0].holders("k")
	ctx, cli := within(t), outsider.client()
	const keys = 2000 // of 4 KiB: twice what is listed, and many pages of history
	key := func(i int) string { return fmt.Sprintf("k%04d%s", i, strings.Repeat("x", 4<<10)) }
	for i := 0; i < keys; {
		var ops []clientv3.Op
		for ; len(ops) < 100; i++ {
			ops = append(ops, clientv3.OpPut(key(i), fmt.Sprint(i)))
		}
		c.eventually("the keys are written", func() bool { _, err := cli.Txn(ctx).Then(ops...).Commit(); return err == nil })
	}
	from := clientv3.WithRev(outsider.put("a", "") + 1)
	watches := []clientv3.WatchChan{
		cli.Watch(ctx, "k", clientv3.WithPrefix(), from, clientv3.WithPrevKV()),
		cli.Watch(ctx, "k", clientv3.WithPrefix(), from, clientv3.WithPrevKV(), clientv3.WithFragment()),
		holders[0].client().Watch(ctx, "k", clientv3.WithPrefix(), from, clientv3.WithPrevKV(), clientv3.WithFragment()),
	}
	resp := mustDo[*clientv3.DeleteResponse](t)(cli.Delete(ctx, "k", clientv3.WithPrefix(), clientv3.WithPrevKV()))
	if resp.Deleted != keys || len(resp.PrevKvs) != keys {
		t.Fatalf("deleted %d keys and returned %d", resp.Deleted, len(resp.PrevKvs))
	}
	for w, watch := range watches {
		got := <-watch
		if len(got.Events) != keys {
			t.Fatalf("watch %d got %d events: %v", w, len(got.Events), got.Err())
		}
		for i, e := range got.Events {
			if string(e.Kv.Key) != key(i) || e.Kv.ModRevision != resp.Header.Revision || string(e.PrevKv.GetValue()) != fmt.Sprint(i) {
				t.Fatalf("watch %d: event %d is of %.5s at revision %d", w, i, e.Kv.Key, e.Kv.ModRevision)
			}
		}
	}
	next := outsider.put("k", "")
	for w, watch := range watches {
		if got := <-watch; len(got.Events) != 1 || got.Events[0].Kv.ModRevision != next {
			t.Errorf("watch %d continues with %d events: %v", w, len(got.Events), got.Err())
		}
	}
	if holders[0].swept() == 0 {
		t.Error("no key was swept")
	}
}

func TestLargeRevocationChecksEveryKey(t *testing.T) {
	t.Parallel()
	n := startWithTinyBulk(t, 1).nodes[0]
	ctx, cli := within(t), n.client()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	lease := mustDo[*clientv3.LeaseGrantResponse](t)(cli.Grant(ctx, 3600)).ID
	for _, k := range "abcdefghz" {
		must(cli.Put(ctx, string(k), "v", clientv3.WithLease(lease)))
	}
	for _, name := range []string{"root", "user"} {
		must(cli.UserAdd(ctx, name, "pw"))
		must(cli.RoleAdd(ctx, name))
		must(cli.UserGrantRole(ctx, name, name))
	}
	must(cli.RoleGrantPermission(ctx, "user", "a", "z", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(cli.AuthEnable(ctx))
	root, user := n.clientOf("root"), n.clientOf("user")
	if _, err := user.Revoke(ctx, lease); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Fatalf("revoking with a forbidden key: %v", err)
	}
	must(root.Delete(ctx, "z"))
	must(user.Revoke(ctx, lease))
	if left := mustDo[*clientv3.GetResponse](t)(root.Get(ctx, "a", clientv3.WithFromKey())).Count; left != 0 || n.swept() != 6 {
		t.Errorf("%d keys are left, %d were swept", left, n.swept())
	}
}

// Walking millions of tombstones in the leader's turn would cost it the leadership.
func TestTombstonesMakeCommandLarge(t *testing.T) {
	t.Parallel()
	n := startWithTinyBulk(t, 1).nodes[0]
	for _, k := range "abcdefgh" {
		n.put(string(k), "")
	}
	all, d := &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("z")}, n.regionOf("a")
	for _, want := range []int64{8, 0} {
		if resp := mustDo[*pb.DeleteRangeResponse](t)(n.kv.DeleteRange(within(t), all)); resp.Deleted != want || resp.Header.Revision != 10 {
			t.Errorf("got %v, want %d keys at revision 10", resp, want)
		}
	}
	txn := &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: all}}}}
	if _, err := n.n.store.Client.Write(within(t), d, &regionpb.WriteRequest{Region: d.ID, Fence: pdpb.AnyFence, Txn: txn}); !errors.Is(err, regionpb.ErrorOf(regionpb.Large)) {
		t.Errorf("the leader returned %v", err)
	}
}

func TestRenewedLockPinsLeader(t *testing.T) {
	t.Parallel()
	n := startWithTinyBulk(t, 1).nodes[0]
	n.put("a", "")
	d := n.regionOf("a")
	req := &regionpb.LockRequest{Region: d.ID, Epoch: d.Epoch, Attempt: 1, Age: 1, Fence: pdpb.AnyFence, Locks: []regionpb.LockSpan{{Span: mvcc.Key([]byte("a"))}}}
	lock := &regionpb.ReleaseRequest{Region: d.ID, Attempt: 1, Store: mustDo[regionpb.LockGrant](t)(n.n.store.Client.Lock(within(t), d, req)).Store}
	refused := func() bool {
		return errors.Is(n.n.store.Leaders.Transfer(within(t), n.n.self, d.ID, d.Peers[0].Replica, false), admin.ErrUnavailable)
	}
	n.n.store.Client.Renew(d, lock)
	n.eventually("transfers are refused", refused)
	n.n.store.Client.Release(d, lock)
	n.eventually("transfers are accepted", func() bool { return !refused() })
}

// Each key is put once, so the deletions must add up to the puts.
func TestLargeDeletionsAmongWritesSplitsAndMerges(t *testing.T) {
	t.Parallel()
	c := startWithTinyBulk(t, 1, splitAt("m"), func(c *config.Config) { c.HeartbeatMs, c.ElectionMs = 100, 2000 })
	n, ctx := c.nodes[0], within(t)
	var puts, deleted atomic.Int64
	var stop atomic.Bool
	var wg sync.WaitGroup
	finish := func() { stop.Store(true); wg.Wait() }
	defer finish()
	repeat := func(step func() error) {
		wg.Go(func() {
			for !stop.Load() {
				if err := step(); err != nil {
					t.Error(err)
					stop.Store(true)
				}
			}
		})
	}
	deleteAll := func() error {
		resp, err := n.kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte{0}})
		deleted.Add(resp.GetDeleted())
		return err
	}
	repeat(deleteAll)
	for _, prefix := range "aehlptwz" {
		repeat(func() error {
			_, err := n.kv.Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "%c%d", prefix, puts.Add(1))})
			return err
		})
	}
	for _, change := range []func(string){n.splitNow, n.mergeNow} {
		for _, key := range []string{"f", "s"} {
			change(key)
			before := n.swept()
			c.eventually("more keys are swept", func() bool { return n.swept() > before+20 || stop.Load() })
		}
	}
	finish()
	if err := deleteAll(); err != nil || deleted.Load() != puts.Load() || n.logs.FilterMessageSnippet("does not match").Len() > 0 {
		t.Errorf("deleted %d of %d keys: %v", deleted.Load(), puts.Load(), err)
	}
}
