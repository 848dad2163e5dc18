package quotas

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc/metadata"

	tc "braid/cmd/tests/testcluster"
)

// TestTenantBeyondItsRate floods the directory of a tenant's locks until its rate refuses requests.
func TestTenantBeyondItsRate(t *testing.T) {
	const locks, flooders = 10, 400
	c := newCluster(t, 3).start()
	clients := c.clients()
	var held []*concurrency.Mutex
	for i := range locks {
		session := tc.Value(concurrency.NewSession(clients[i%3], concurrency.WithTTL(600)))(t)
		defer session.Orphan()
		held = append(held, concurrency.NewMutex(session, fmt.Sprint("/t/a/locks/", i)))
		tc.Must(t, held[i].Lock(bounds.Context(t)))
	}
	c.run("limit", "set", "/t/*/", "--rate", "20")
	c.awaitSeries("braid_limit_rate_refused_total", 3)

	flood, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	var refused atomic.Int64
	for i := range flooders {
		wg.Go(func() {
			for flood.Err() == nil {
				if _, err := clients[i%3].Put(flood, "/t/a/locks/flood", ""); errors.Is(err, rpctypes.ErrTooManyRequests) {
					refused.Add(1)
				}
			}
		})
	}
	bounds.Eventually(t, "the rate refuses requests", func(context.Context) error { return errUnless(refused.Load() > 0) })

	for i, mutex := range held {
		client := clients[i%3]
		_, health := client.Get(bounds.Context(t), "/t/a/health")
		_, neighbour := client.Put(bounds.Context(t), "/t/b/k", "")
		if err := errors.Join(mutex.Unlock(bounds.Context(t)), health, neighbour); err != nil {
			t.Fatalf("an unlock, a health check and another tenant's put: %v", err)
		}
	}
	for _, args := range [][]string{{"doctor"}, {"limit", "list"}, {"usage", "/t/"}} {
		if out, _ := c.try(args...); !strings.Contains(out, `"/t/a/" uses`) || !strings.Contains(out, "its rate refuses") {
			t.Errorf("%s does not name the throttled tenant:\n%s", args[0], out)
		}
	}
	c.awaitSeries(`braid_tenant_rate_refused_per_second{tenant="/t/a/"}`, 3)
}

// TestOneDeadlineWithoutAQuorum sends puts that wait for their rate, and then for a region that serves nothing.
func TestOneDeadlineWithoutAQuorum(t *testing.T) {
	tc.SkipIfShort(t)
	// The times are the manual's. Two waits in a row would exceed them by far more than the slack.
	const startsWithin, timesOutAfter, slack = 5250 * time.Millisecond, 7 * time.Second, 1500 * time.Millisecond
	const writers, putsEach = 600, 3
	c := newCluster(t, 3).start()
	client := c.clients()[0]
	c.setRate("/t/a/", 240)
	c.KillNodes(c.Nodes[1:]...)

	var mu sync.Mutex
	counts, longest := map[string]int{}, map[string]time.Duration{}
	var wg sync.WaitGroup
	ctx := bounds.Context(t)
	for range writers {
		wg.Go(func() {
			for range putsEach {
				sent := time.Now()
				_, err := client.Put(ctx, "/t/a/k", "")
				took := time.Since(sent)
				outcome := fmt.Sprint(err)
				mu.Lock()
				counts[outcome]++
				longest[outcome] = max(longest[outcome], took)
				mu.Unlock()
			}
		})
	}
	defer wg.Wait()
	c.awaitSeries(fmt.Sprint("etcd_server_proposals_pending ", writers), 1) // those that wait for the rate too
	wg.Wait()

	refusal := rpctypes.ErrTooManyRequests.Error()
	limits := map[string]time.Duration{refusal: startsWithin, rpctypes.ErrTimeout.Error(): startsWithin + timesOutAfter}
	for outcome, took := range longest {
		t.Logf("%d puts ended within %v with: %s", counts[outcome], took, outcome)
		if limit, expected := limits[outcome]; !expected || took > limit+slack {
			t.Errorf("want only these outcomes and times: %v", limits)
		}
	}
	if counts[refusal] == 0 {
		t.Error("no put was refused")
	}
}

func TestTenantCannotClaimToBeATool(t *testing.T) {
	c := newCluster(t, 1).start()
	c.run("limit", "set", "/t/a/", "--rate", "1")
	c.awaitSeries("braid_limit_rate_refused_total", 1)
	c.AddUser("user", "user", tc.AllKeys)
	c.EnableAuth("root")
	// The first put uses the rate of six minutes.
	second := func(user string) (err error) {
		client := c.dial(c.Nodes[0], user)
		for range 2 {
			ctx := metadata.AppendToOutgoingContext(bounds.Context(t), "braid-tool", "1")
			_, err = client.Put(ctx, "/t/a/k", strings.Repeat("v", 1500<<10))
		}
		return err
	}
	if root, user := second("root"), second("user"); root != nil || !errors.Is(user, rpctypes.ErrTooManyRequests) {
		t.Errorf("root: %v; another user: %v", root, user)
	}
}

// TestTenantFarBeyondItsQuota exhausts the allowance of a full prefix, and then deletes its way out.
func TestTenantFarBeyondItsQuota(t *testing.T) {
	const allowance, keySize = 1 << 20, 1000
	c := newCluster(t, 1).start()
	kv := c.dial(c.Nodes[0], "")
	object := strings.Repeat("v", 50<<10)
	tc.Value(kv.Put(bounds.Context(t), "/t/a/pods/p", object))(t)
	if out := c.run("limit", "set", "/t/*/", "--size", "10KiB"); !strings.Contains(out, `"/t/a/" already holds`) {
		t.Errorf("no warning:\n%s", out)
	}
	c.awaitRefusal("/t/a/")

	short, long := tc.Value(kv.Grant(bounds.Context(t), 60))(t).ID, tc.Value(kv.Grant(bounds.Context(t), 3600))(t).ID
	tc.Value(kv.KeepAlive(t.Context(), short))(t)
	register := func(name string, lease clientv3.LeaseID) error {
		_, err := kv.Put(bounds.Context(t), "/t/a/masterleases/"+name, strings.Repeat("v", keySize-100), clientv3.WithLease(lease))
		return err
	}
	_, marked := kv.Put(bounds.Context(t), "/t/a/pods/p", object+"deletionTimestamp")
	if err, event := errors.Join(marked, register("10.0.0.1", short)), register("event", long); err != nil || !overQuota(event) {
		t.Fatalf("marking an object and registering: %v; a key with a long lease: %v", err, event)
	}

	added := 0
	for began := time.Now(); ; added += keySize {
		err := register(fmt.Sprint(added), short)
		if overQuota(err) {
			break
		}
		if err != nil || time.Since(began) > 2*time.Minute {
			t.Fatalf("after %d bytes: %v", added, err)
		}
	}
	if added < allowance {
		t.Errorf("refused after %d bytes", added)
	}
	tc.Value(kv.Revoke(bounds.Context(t), short))(t)
	tc.Value(kv.Delete(bounds.Context(t), "/t/a/", clientv3.WithPrefix()))(t)
	bounds.Eventually(t, "the refusal ends", func(context.Context) error { return c.create(kv, "/t/a/") })
}
