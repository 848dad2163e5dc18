package quotas

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"braid/cmd/tests/cpuquota"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// startStarvable starts one node. Once starve is called, the node gets only so many cores.
func startStarvable(t *testing.T, cores float64, args ...string) (c *cluster, starve func()) {
	parent, err := proc.OwnCgroup()
	quotas := &cpuquota.Quotas{Parent: parent, Cores: cores}
	if err == nil {
		err = quotas.Check()
	}
	if err != nil {
		t.Skipf("nodes that lack CPU need cgroups: %v", err)
	}
	t.Cleanup(func() { tc.Must(t, quotas.Remove()) })
	c = newCluster(t, 1, args...)
	c.Nodes[0].Wrap = tc.Value(quotas.Wrap())(t)
	tc.Must(t, quotas.Enforce(false))
	return c.start(), func() { tc.Must(t, quotas.Enforce(true)) }
}

func TestLoginsOnAStarvedNode(t *testing.T) {
	tc.SkipIfShort(t)
	const samples = 10
	c, starve := startStarvable(t, 0.135, "--bcrypt-cost=10")
	anonymous := c.clients()[0]
	c.AddUser("user", "user", tc.AllKeys)
	c.EnableAuth("root")
	bystander := c.dial(c.Nodes[0], "user")
	before := c.CPU()
	for range samples { // only a wrong password is hashed each time
		if _, err := anonymous.Authenticate(bounds.Context(t), "user", "wrong"); err == nil {
			t.Fatal("a wrong password was accepted")
		}
	}
	perLogin := (c.CPU() - before) / samples

	starve()
	before = c.CPU()
	succeeded := crowdOfLogins(t, anonymous, bystander)
	affordable := int64((c.CPU() - before) / perLogin)
	t.Logf("the node used the CPU time of %d logins", affordable)
	if succeeded < affordable/2 {
		t.Error("less than half of it went to logins that succeeded")
	}
}

// TestLocksOnAStarvedNode floods the directory of some locks, without a rate, until the node refuses requests.
func TestLocksOnAStarvedNode(t *testing.T) {
	tc.SkipIfShort(t)
	const locks, contenders = 10, 30
	const flooders = 4000 // more than the node has room for
	c, starve := startStarvable(t, 0.05, "--memory-budget-bytes=256MiB")
	client := c.clients()[0]
	var mutexes []*concurrency.Mutex
	for i := range locks + contenders {
		session := tc.Value(concurrency.NewSession(client, concurrency.WithTTL(600)))(t)
		defer session.Orphan()
		mutexes = append(mutexes, concurrency.NewMutex(session, fmt.Sprint("/t/a/locks/", i%locks)))
	}
	for _, holder := range mutexes[:locks] {
		tc.Must(t, holder.Lock(bounds.Context(t)))
	}

	starve()
	flooder := c.clients()[0]
	refused := repeat(t, flooders, func(ctx context.Context, i int) error {
		_, err := flooder.Put(ctx, fmt.Sprint("/t/a/flood/", i), "")
		return err
	})
	bounds.Eventually(t, "the node refuses requests", func(context.Context) error { return errUnless(refused.Load() > 0) })

	var wg sync.WaitGroup
	var failedLocks atomic.Int64
	ctx := bounds.Context(t)
	for i, mutex := range mutexes {
		wg.Go(func() {
			var err error
			if i >= locks {
				err = mutex.Lock(ctx)
			}
			if errors.Is(err, rpctypes.ErrTooManyRequests) {
				failedLocks.Add(1)
			} else if err != nil {
				t.Errorf("Lock: %v", err)
			} else if err := mutex.Unlock(ctx); err != nil {
				t.Errorf("Unlock: %v", err)
			}
		})
	}
	wg.Wait()
	t.Logf("%d of %d calls of Lock were refused, and %d puts", failedLocks.Load(), contenders, refused.Load())

	var left *clientv3.GetResponse
	bounds.Eventually(t, "a list of the locks", func(ctx context.Context) (err error) {
		left, err = client.Get(ctx, "/t/a/locks/", clientv3.WithPrefix())
		return err
	})
	if len(left.Kvs) > 0 {
		t.Errorf("%d keys of locks are left", len(left.Kvs))
	}
}
