package quotas

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const unit = 4 << 10

// repeat sends requests from so many clients until the test ends, and counts the refusals.
func repeat(t *testing.T, clients int, do func(ctx context.Context, i int) error) *atomic.Int64 {
	var wg sync.WaitGroup
	var refused atomic.Int64
	ctx := t.Context()
	for i := range clients {
		wg.Go(func() {
			for ctx.Err() == nil {
				if errors.Is(do(ctx, i), rpctypes.ErrTooManyRequests) {
					refused.Add(1)
					_ = proc.Wait(ctx, time.Second) // the loop checks the context
				}
			}
		})
	}
	t.Cleanup(wg.Wait)
	return &refused
}

func (c *cluster) setRate(pattern string, rate int) {
	before := len(c.metrics("braid_limit_rate_refused_total"))
	c.run("limit", "set", pattern, "--rate", fmt.Sprint(rate))
	c.awaitSeries("braid_limit_rate_refused_total", before+len(c.Running()))
}

// fill puts keys of 25 units each.
func (c *cluster) fill(client *clientv3.Client, prefix string, keys int) {
	for i := range keys {
		tc.Value(client.Put(bounds.Context(c.T), fmt.Sprint(prefix, i), strings.Repeat("v", 25*unit)))(c.T)
	}
}

func TestStreamsThatBeganFinish(t *testing.T) {
	tc.SkipIfShort(t)
	const streams, keys, rate = 24, 40, 1000
	c := newCluster(t, 3).start()
	clients := c.clients()
	c.fill(clients[0], "/t/a/pods/", keys)
	c.setRate("/t/a/", rate)
	var wg sync.WaitGroup
	var finished atomic.Int64
	began := time.Now()
	for i := range streams {
		wg.Go(func() {
			got := 0
			stream, err := pb.NewKVClient(clients[i%3].ActiveConnection()).RangeStream(bounds.Context(t), &pb.RangeRequest{Key: []byte("/t/a/pods/"), RangeEnd: []byte("/t/a/pods0")})
			for err == nil {
				var chunk *pb.RangeStreamResponse
				chunk, err = stream.Recv()
				got += len(chunk.GetRangeResponse().GetKvs())
			}
			if err == io.EOF && got == keys {
				finished.Add(1)
			} else if got > 0 || rpctypes.Error(err) != rpctypes.ErrTooManyRequests {
				t.Errorf("a stream ended after %d keys: %v", got, err)
			}
		})
	}
	wg.Wait()
	allowed := time.Duration(finished.Load()*keys*25/rate) * time.Second
	t.Logf("%d streams finished in %v; the rate allows that in %v", finished.Load(), time.Since(began), allowed)
	if finished.Load() < streams/2 || time.Since(began) < allowed*3/4 {
		t.Error("too few streams began, or they escaped the rate")
	}
}

func TestNoMixEscapesTheRate(t *testing.T) {
	tc.SkipIfShort(t)
	const rate = 100
	get := clientv3.OpGet("/t/a/events/k")
	for name, mix := range map[string]struct {
		op    clientv3.Op
		units int64
	}{
		"fenced puts":    {clientv3.OpTxn([]clientv3.Cmp{clientv3.Compare(clientv3.Version("/t/a/leader"), "=", 0)}, []clientv3.Op{clientv3.OpPut("/t/a/events/k", "")}, nil), 1},
		"many gets":      {clientv3.OpTxn(nil, slices.Repeat([]clientv3.Op{get}, 100), nil), 100},
		"parallel lists": {clientv3.OpGet("/t/a/events/large/", clientv3.WithPrefix()), 101},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 3).start()
			clients := c.clients()
			c.fill(clients[0], "/t/a/events/large/", 4)
			c.setRate("/t/a/events/", rate)
			var served atomic.Int64
			began := time.Now()
			repeat(t, 48, func(ctx context.Context, i int) error {
				_, err := clients[i%3].Do(ctx, mix.op)
				if err == nil {
					served.Add(mix.units)
				}
				return err
			})
			tc.Must(t, proc.Wait(t.Context(), 10*time.Second))
			got, seconds := served.Load(), time.Since(began).Seconds()
			t.Logf("%d units in %.1f s", got, seconds)
			if most := int64(1.2*rate*seconds) + 3*mix.units; got > most || got < 5*rate {
				t.Errorf("want at most %d, and at least half of the rate", most)
			}
		})
	}
}

func TestNeighboursOfThrottledTenants(t *testing.T) {
	tc.SkipIfShort(t)
	c := newCluster(t, 1, "--memory-budget-bytes=256MiB").start()
	client := c.clients()[0]
	c.fill(client, "/t/0/pods/", 40)
	c.setRate("/t/*/", 50)
	refused := repeat(t, 8*400, func(ctx context.Context, i int) error {
		_, err := client.Put(ctx, fmt.Sprint("/t/", i%8, "/k"), "")
		return err
	})
	inner := clientv3.OpTxn(nil, slices.Repeat([]clientv3.Op{clientv3.OpGet("/t/nested/k")}, 60), nil)
	repeat(t, 1, func(ctx context.Context, _ int) error {
		_, err := client.Txn(ctx).Then(slices.Repeat([]clientv3.Op{inner}, 60)...).Commit()
		return err
	})
	bounds.Eventually(t, "the rates refuse requests", func(context.Context) error { return errUnless(refused.Load() > 0) })

	for range 100 { // at a fifth of its rate
		tc.Value(client.Put(bounds.Context(t), "/t/quiet/k", ""))(t)
		tc.Must(t, proc.Wait(t.Context(), 100*time.Millisecond))
	}
	c.run("backup", filepath.Join(t.TempDir(), "backup"))
	standby := newCluster(t, 1, "--standby-of="+c.Nodes[0].ClientURL()).start()
	bounds.Eventually(t, "the standby follows", func(context.Context) error {
		out, _ := standby.try("standby", "status")
		return errUnless(strings.Contains(out, "following"))
	})
	standby.run("standby", "promote", "--yes", "--fence-timeout=30s")
}

func TestRestoreBesideAThrottledTenant(t *testing.T) {
	tc.SkipIfShort(t)
	const keys = 40
	restored := []string{"/t/a/pods/", "/t/b/"} // a part of the throttled tenant, and an idle one
	c := newCluster(t, 1).start()
	client := c.clients()[0]
	for _, prefix := range restored {
		c.fill(client, prefix, keys)
	}
	target := fmt.Sprint(tc.Value(client.Get(bounds.Context(t), "k"))(t).Header.Revision)
	repository := filepath.Join(t.TempDir(), "repository")
	c.Braid("backup", repository, "--continuous")
	bounds.Eventually(t, "the backup", func(context.Context) error {
		_, status := c.try("restore", repository, "--prefix", "/t/", "--to-revision", target, "--dry-run")
		return errUnless(status == 0)
	})
	tc.Value(client.Delete(bounds.Context(t), "/t/", clientv3.WithPrefix()))(t)

	c.setRate("/t/*/", 5) // at which the puts of one restore would take 200 s
	refused := repeat(t, 100, func(ctx context.Context, _ int) error {
		_, err := client.Put(ctx, "/t/a/flood", "")
		return err
	})
	bounds.Eventually(t, "the rate refuses requests", func(context.Context) error { return errUnless(refused.Load() > 0) })
	for _, prefix := range restored {
		out := c.run("restore", repository, "--prefix", prefix, "--to-revision", target, "--yes")
		if !strings.Contains(out, fmt.Sprint(keys, " to create")) || !strings.Contains(out, "restored and verified") {
			t.Errorf("%s:\n%s", prefix, out)
		}
	}
	if out := c.run("limit", "list"); !strings.Contains(out, `"/t/a/" uses`) || strings.Contains(out, `"/t/b/"`) {
		t.Errorf("only the first tenant should have used its rate:\n%s", out)
	}
}

func TestACrowdOfLoginsGetsThrough(t *testing.T) {
	tc.SkipIfShort(t)
	c := newCluster(t, 1, "--bcrypt-cost=10").start()
	anonymous := c.clients()[0]
	c.AddUser("user", "user", tc.AllKeys)
	c.EnableAuth("root")
	bystander := c.dial(c.Nodes[0], "user")
	crowdOfLogins(t, anonymous, bystander)
}

// crowdOfLogins logs in from 400 clients for 15 s, while a bystander's puts must succeed. It counts the logins that did.
func crowdOfLogins(t *testing.T, anonymous, bystander *clientv3.Client) int64 {
	var succeeded, timedOut atomic.Int64
	repeat(t, 400, func(ctx context.Context, _ int) error {
		attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		_, err := anonymous.Authenticate(attempt, "user", "user")
		if err == nil {
			succeeded.Add(1)
		} else if errors.Is(err, context.DeadlineExceeded) {
			timedOut.Add(1)
		}
		return err
	})
	var slowest time.Duration
	for began := time.Now(); time.Since(began) < 15*time.Second; {
		sent := time.Now()
		tc.Value(bystander.Put(bounds.Context(t), "k", ""))(t)
		slowest = max(slowest, time.Since(sent))
		tc.Must(t, proc.Wait(t.Context(), 50*time.Millisecond))
	}
	t.Logf("%d logins succeeded and %d timed out; the bystander's slowest put took %v", succeeded.Load(), timedOut.Load(), slowest)
	if succeeded.Load() <= timedOut.Load() {
		t.Error("most logins that were not refused timed out")
	}
	return succeeded.Load()
}
