package node

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/disk/diskspace"
	"braid/pd/pdpb"
)

// Requests enter at the first node, and the last one's disk is full. Its reserve holds about 1 MiB of tombstones.
func TestDeletionsMustFitEveryDisk(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	const short, keys = 200, 1500
	for name, bulkKeys := range map[string]int{"listed": 0, "counted": short / 2} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 2)
			c.tune.bulkKeys = bulkKeys
			first, last := c.nodes[0], c.nodes[1]
			var available atomic.Int64
			available.Store(1 << 30)
			last.testCluster = &testCluster{t: t, tune: c.tune, nodes: c.nodes}
			last.tune.diskUsage = func(string) (diskspace.Usage, error) {
				return diskspace.Usage{Capacity: 2 << 30, Available: available.Load()}, nil
			}
			c.start(c.nodes...)
			c.eventually("large operations are enabled", func() bool { return first.n.table().Level >= pdpb.LevelMembership })
			cl, ctx := first.client(), within(t)
			lease, err := cl.Grant(ctx, 2)
			c.noError(err)
			keeper := first.client()
			_, err = keeper.KeepAlive(ctx, lease.ID)
			c.noError(err)
			key := func(i int) string { // the first keys say nothing about the length of the others
				return fmt.Sprintf("k/%04d%s", i, strings.Repeat("x", min(i/short, 1)*1000))
			}
			for i := 0; i < keys; i += 100 {
				var ops []clientv3.Op
				for j := range 100 {
					ops = append(ops, clientv3.OpPut(key(i+j), "v", clientv3.WithLease(lease.ID)))
				}
				_, err := cl.Txn(ctx).Then(ops...).Commit()
				c.noError(err)
			}
			count := func() int64 {
				resp, err := cl.Get(ctx, "k/", clientv3.WithPrefix(), clientv3.WithCountOnly())
				c.noError(err)
				return resp.Count
			}
			alarmed := func() bool {
				alarms := first.n.users.Alarms()
				return len(alarms) == 1 && alarms[0].MemberID == uint64(last.n.self)
			}
			available.Store(0)
			c.eventually("NOSPACE is raised", alarmed)

			_, deleteErr := cl.Delete(ctx, "k/", clientv3.WithPrefix())
			_, txnErr := cl.Txn(ctx).Then(clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpDelete("k/", clientv3.WithPrefix())}, nil)).Commit()
			_, revokeErr := cl.Revoke(ctx, lease.ID)
			advice := regexp.MustCompile(fmt.Sprintf(`ResourceExhausted.* member %x .* at most (\d+) keys`, uint64(last.n.self)))
			for _, err := range []error{deleteErr, txnErr, revokeErr} {
				if !advice.MatchString(fmt.Sprint(err)) || count() != keys {
					t.Fatalf("got %v, and %d of %d keys are left", err, count(), keys)
				}
			}
			batch, err := strconv.Atoi(advice.FindStringSubmatch(deleteErr.Error())[1])
			c.noError(err)
			_, err = cl.Delete(ctx, key(short), clientv3.WithRange(key(short+batch)))
			c.noError(err)

			_, err = cl.AlarmDisarm(ctx, &clientv3.AlarmMember{})
			c.noError(err)
			c.noError(keeper.Lease.Close())
			c.eventually("the expiry is postponed or done", func() bool {
				return first.logs.FilterMessageSnippet("expiry postponed").Len()+last.logs.FilterMessageSnippet("expiry postponed").Len() > 0 || count() == 0
			})
			if left := count(); left != int64(keys-batch) {
				t.Fatalf("%d keys are left, want %d", left, keys-batch)
			}
			c.eventually("the expiry raises NOSPACE", alarmed)
			available.Store(1 << 30)
			c.eventually("the lease expires", func() bool { return count() == 0 })
		})
	}
}

// An alarm that is disarmed too early returns only with the next write, which must not be a deletion that does not fit.
func TestDeletionsMustFitAfterDisarm(t *testing.T) {
	t.Parallel()
	const keys = 1500
	c := newCluster(t, 2)
	first, last := c.nodes[0], c.nodes[1]
	var available atomic.Int64
	available.Store(1 << 30)
	last.testCluster = &testCluster{t: t, tune: c.tune, nodes: c.nodes}
	last.tune.diskUsage = func(string) (diskspace.Usage, error) {
		return diskspace.Usage{Capacity: 2 << 30, Available: available.Load()}, nil
	}
	c.start(c.nodes...)
	c.eventually("large operations are enabled", func() bool { return first.n.table().Level >= pdpb.LevelMembership })
	cl, ctx := first.client(), within(t)
	for i := 0; i < keys; i += 100 {
		var ops []clientv3.Op
		for j := range 100 {
			ops = append(ops, clientv3.OpPut(fmt.Sprintf("k/%01000d", i+j), "v"))
		}
		c.noError(second(cl.Txn(ctx).Then(ops...).Commit()))
	}
	c.eventually("the last node has applied the puts", func() bool { return last.n.engine.LiveKeys() == keys })
	available.Store(0)
	c.eventually("NOSPACE is raised", func() bool { return len(first.n.users.Alarms()) > 0 })
	c.eventually("the first node has had a probe from the full one", first.n.net.PeerDiskFull)

	c.noError(second(cl.AlarmDisarm(ctx, &clientv3.AlarmMember{})))
	_, err := cl.Delete(ctx, "k/", clientv3.WithPrefix())
	if status.Code(err) != codes.ResourceExhausted {
		t.Errorf("a deletion that does not fit returned %v", err)
	}
}
