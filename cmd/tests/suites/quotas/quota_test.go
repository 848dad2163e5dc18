package quotas

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const (
	quota     = 256 << 10
	splitKeys = "--region-split-keys=/t/a/5,/t/c"
)

// flood creates keys through some clients until each is refused. In the long form, it fails if the last one was
// accepted over five seconds after the quota was reached. nearly is called at nine tenths of the quota.
func (c *cluster) flood(clients []*clientv3.Client, prefix string, nearly func()) {
	c.T.Helper()
	var (
		mu            sync.Mutex
		wg            sync.WaitGroup
		size          int
		reached, last time.Time
	)
	ctx, nearly := bounds.Context(c.T), sync.OnceFunc(nearly)
	for _, client := range clients {
		wg.Go(func() {
			for proc.Wait(ctx, 20*time.Millisecond) == nil {
				err := c.create(client, prefix)
				if overQuota(err) {
					return
				} else if err != nil {
					continue
				}
				mu.Lock()
				if size, last = size+1050, time.Now(); size >= quota && reached.IsZero() {
					reached = last
				} else if size >= quota*9/10 {
					nearly()
				}
				mu.Unlock()
			}
			c.T.Error("the flood was not stopped")
		})
	}
	wg.Wait()
	if reached.IsZero() || !testing.Short() && last.Sub(reached) > 5*time.Second {
		c.T.Fatalf("%d bytes were accepted, until %v after the quota was reached", size, last.Sub(reached))
	}
	c.T.Logf("%s overshot by the writes of %v", prefix, last.Sub(reached))
}

func TestQuota(t *testing.T) {
	for _, mode := range []string{splitKeys, "--single-group"} {
		t.Run(mode, func(t *testing.T) {
			if mode != splitKeys {
				tc.SkipIfShort(t)
			}
			c := newCluster(t, 3, mode).start()
			clients := c.clients()
			kv := clients[0]
			lease := tc.Value(kv.Grant(bounds.Context(t), 600))(t).ID
			tc.Value(kv.Put(bounds.Context(t), "/t/a/leader", "1", clientv3.WithLease(lease)))(t)
			events := kv.Watch(bounds.Context(t), "/t/a/leader", clientv3.WithCreatedNotify())
			<-events
			c.run("limit", "set", "/t/*/", "--size", "256KiB")
			c.flood(clients, "/t/a/", func() {})

			for _, client := range clients {
				tc.Must(t, c.create(client, "/t/b/"))
				tc.Must(t, c.create(client, "/t/direct"))
				tc.Value(client.Put(bounds.Context(t), "/t/a/leader", "2", clientv3.WithLease(lease)))(t)
				tc.Value(client.Get(bounds.Context(t), "/t/a/", clientv3.WithPrefix()))(t)
				tc.Value(client.KeepAliveOnce(bounds.Context(t), lease))(t)
				_, grown := client.Put(bounds.Context(t), "/t/a/leader", strings.Repeat("v", 2000))
				_, mixed := client.Txn(bounds.Context(t)).Then(clientv3.OpPut("/t/b/mixed", "")).Else(clientv3.OpPut("/t/a/new", "")).Commit()
				if !overQuota(grown) || !overQuota(mixed) || tc.Value(client.Get(bounds.Context(t), "/t/b/mixed"))(t).Count != 0 {
					t.Errorf("large growth: %v; a transaction: %v", grown, mixed)
				}
			}
			if got := <-events; len(got.Events) == 0 || len(tc.Value(kv.AlarmList(bounds.Context(t)))(t).Alarms) != 0 {
				t.Errorf("the watch got %v, or an alarm was raised", got)
			}
			if out := c.Braid("limit", "list").Text(); !strings.Contains(out, `"/t/a/"`) || strings.Contains(out, "/t/b/") {
				t.Errorf("the list does not name just the full prefix:\n%s", out)
			}
			if out := c.run("limit", "list", "-o", "json"); !strings.Contains(out, `"/t/a/":`) {
				t.Errorf("the JSON does not name the full prefix as it is:\n%s", out)
			}
			if out, _ := c.try("doctor"); !strings.Contains(out, `"/t/a/" holds`) {
				t.Errorf("the doctor does not name the full prefix:\n%s", out)
			}
			c.awaitSeries(`braid_limit_full_prefixes{limit="/t/*/"} 1`, 1)

			// A read point would wake a sleeping group.
			bounds.Eventually(t, "an idle cluster is not read", func(context.Context) error {
				before := c.metrics("braid_order_read_point_duration_seconds_count")
				tc.Must(t, proc.Wait(bounds.Context(t), 2500*time.Millisecond))
				return errUnless(len(before) == 3 && slices.Equal(before, c.metrics("braid_order_read_point_duration_seconds_count")))
			})

			tc.Value(kv.Delete(bounds.Context(t), "/t/a/", clientv3.WithPrefix()))(t)
			for _, client := range clients {
				bounds.Eventually(t, "the refusal ends after deletes", func(context.Context) error { return c.create(client, "/t/a/") })
			}
			c.run("limit", "set", "/t/*/", "--size", "1KiB")
			bounds.Eventually(t, "a lower quota applies", func(context.Context) error { return errUnless(overQuota(c.create(kv, "/t/b/"))) })
			c.run("limit", "remove", "/t/*/")
			c.awaitSeries("braid_limit_", 0)
			tc.Must(t, c.create(kv, "/t/b/"))
		})
	}
}

func TestQuotaHolds(t *testing.T) {
	tc.SkipIfShort(t)
	c := newCluster(t, 3, splitKeys).start()
	c.run("limit", "set", "/t/*/", "--size", "256KiB")
	c.flood(c.clients(), "/t/a/", func() {})

	t.Log("failover, while one prefix is full and another is about to be")
	leader := c.Leader()
	others := slices.Delete(c.clients(), slices.Index(c.Nodes, leader), slices.Index(c.Nodes, leader)+1)
	flooded := make(chan struct{})
	var probes sync.WaitGroup
	defer probes.Wait()
	stop := sync.OnceFunc(func() { close(flooded) })
	defer stop()
	for _, client := range others {
		probes.Go(func() {
			for {
				select {
				case <-flooded:
					return
				case <-time.After(20 * time.Millisecond):
				}
				if c.create(client, "/t/a/") == nil {
					t.Error("a full prefix grew during the failover")
					return
				}
			}
		})
	}
	var killErr error
	c.flood(others, "/t/b/", func() { killErr = leader.Kill() })
	tc.Must(t, killErr)
	stop()
	probes.Wait()

	t.Log("restart of one node, and of all")
	tc.Must(t, leader.Start(bounds.Context(t)))
	c.flood([]*clientv3.Client{c.dial(leader, "")}, "/t/c/", func() {})
	tc.Must(t, c.Kill())
	c.start().holds("/t/a/")

	t.Log("backup and restore")
	backup := filepath.Join(t.TempDir(), "backup")
	c.run("backup", backup)
	restored := newCluster(t, 1)
	bounds.Run(t, c.Bin, "restore", backup, "--data-dir", restored.Nodes[0].DataDir()).Succeeds()
	restored.start().holds("/t/a/")
	tc.Must(t, restored.Kill())

	t.Log("promotion")
	standby := newCluster(t, 1, "--standby-of="+c.Nodes[0].ClientURL()).start()
	bounds.Eventually(t, "the standby follows", func(context.Context) error {
		out, _ := standby.try("standby", "status")
		return errUnless(strings.Contains(out, "following"))
	})
	standby.run("standby", "promote", "--yes", "--fence-timeout=30s")
	standby.holds("/t/a/")
}

// holds checks that a cluster which has just begun to serve finds a full prefix within five seconds.
func (c *cluster) holds(prefix string) {
	c.T.Helper()
	began := time.Now()
	if c.awaitRefusal(prefix); time.Since(began) > 5*time.Second {
		c.T.Errorf("refused only after %v", time.Since(began))
	}
	c.T.Logf("refused after %v", time.Since(began))
}

func TestRate(t *testing.T) {
	tc.SkipIfShort(t)
	const rate, seconds = 100, 6
	c := newCluster(t, 3).start()
	clients := c.clients()
	c.run("limit", "set", "/t/a/", "--rate", fmt.Sprint(rate))
	c.awaitSeries("braid_limit_rate_refused_total", 3)
	for _, through := range [][]*clientv3.Client{clients, clients[:1]} {
		var served atomic.Int64
		var wg sync.WaitGroup
		from := time.Now().Add(3 * time.Second)
		until := from.Add(seconds * time.Second)
		for i := range 48 {
			client, op := through[i%len(through)], []clientv3.Op{clientv3.OpPut("/t/a/k", ""), clientv3.OpGet("/t/a/k")}[i%2]
			wg.Go(func() {
				for ctx := bounds.Context(t); time.Now().Before(until); {
					if _, err := client.Do(ctx, op); err != nil {
						t.Error(err)
						return
					}
					if now := time.Now(); now.After(from) && now.Before(until) {
						served.Add(1)
					}
				}
			})
		}
		wg.Wait()
		if t.Logf("through %d nodes: %d/s", len(through), served.Load()/seconds); served.Load() > rate*(seconds+1) || served.Load() < rate*seconds*3/4 {
			t.Errorf("through %d nodes: %d in %d s at a rate of %d", len(through), served.Load(), seconds, rate)
		}
	}
}

// TestRateDelaysRequests has only a lower bound on time, which a busy machine cannot break.
func TestRateDelaysRequests(t *testing.T) {
	// The bound leaves half of the requests for the nodes' bursts and for changes of their shares.
	const rate, clients, each = 20, 6, 20
	const least = clients * each / 2 * time.Second / rate
	c := newCluster(t, 3).start()
	through := c.clients()
	c.run("limit", "set", "/t/a/", "--rate", fmt.Sprint(rate))
	c.awaitSeries("braid_limit_rate_refused_total", 3)
	began, ctx := time.Now(), bounds.Context(t)
	var senders errgroup.Group
	for i := range clients {
		senders.Go(func() error {
			for range each {
				if _, err := through[i%len(through)].Put(ctx, "/t/a/k", ""); err != nil {
					return err
				}
			}
			return nil
		})
	}
	tc.Must(t, senders.Wait())
	took := time.Since(began)
	t.Logf("%d puts at a rate of %d took %v", clients*each, rate, took)
	if took < least {
		t.Errorf("want at least %v", least)
	}
}

func TestCommands(t *testing.T) {
	c := newCluster(t, 1).start()
	kv := c.dial(c.Nodes[0], "")
	c.run("limit", "set", "/a/", "--size", "1GiB", "--weight", "3")
	c.run("limit", "set", "/a/", "--rate", "500", "--weight", "none")
	if got := tc.Value(kv.Get(bounds.Context(t), "__braid/limits//a/"))(t).Kvs[0].Value; string(got) != `{"size":1073741824,"rate":500}` {
		t.Errorf("stored: %s", got)
	}
	fails := func(status int, message string, args ...string) {
		t.Helper()
		before := tc.Value(kv.Get(bounds.Context(t), "k"))(t).Header.Revision
		out, got := c.try(append([]string{"limit"}, args...)...)
		if got != status || !strings.Contains(out, message) || tc.Value(kv.Get(bounds.Context(t), "k"))(t).Header.Revision != before {
			t.Errorf("%q: status %d, or a change: %s", args, got, out)
		}
	}
	fails(2, "such as 1048576, 500MB", "set", "/a/", "--size", "1,5GB")
	fails(2, "must end with a slash", "set", "/a", "--size", "1GB")
	fails(2, "whole last segment", "set", "/*/a/", "--size", "1GB")
	fails(2, "give --size", "set", "/a/")
	fails(1, "use braid limit remove", "set", "/a/", "--size", "none", "--rate", "none")
	fails(1, `there is no limit "/b/"`, "remove", "/b/")

	const hostile, quoted = "/\x1b[2J\xff/", `"/\x1b[2J\xff/"`
	tc.Value(kv.Put(bounds.Context(t), "__braid/limits/"+hostile, `{"size":1}`))(t)
	tc.Value(kv.Put(bounds.Context(t), "__braid/limits//b/", "\x1b1GiB"))(t)
	for _, args := range [][]string{{"limit", "list"}, {"doctor"}} {
		bounds.Eventually(t, args[0]+" names the malformed limits", func(context.Context) error {
			out, _ := c.try(args...)
			if strings.ContainsRune(out, 0x1b) {
				t.Fatalf("%q", out)
			}
			return errUnless(strings.Contains(out, quoted) && strings.Contains(out, `"/b/"`))
		})
	}
	c.run("limit", "remove", quoted)
	if c.run("limit", "set", "/b/", "--weight", "2"); strings.Contains(c.run("limit", "list"), "warning") {
		t.Error("a malformed limit remains")
	}

	c.AddUser("user", "user", tc.AllKeys)
	c.EnableAuth("root")
	kv = c.dial(c.Nodes[0], "root")
	for _, args := range [][]string{{"set", "/a/", "--size", "1TiB"}, {"remove", "/a/"}} {
		fails(1, "the user needs the root role", append(args, "--user=user:user")...)
		fails(1, "pass --user", args...)
	}
	fails(1, "pass --user", "list")
	c.run("limit", "list", "--user=user:user") // it may read all keys
	user, key := c.dial(c.Nodes[0], "user"), "__braid/limits//a/"
	lease := tc.Value(user.Grant(bounds.Context(t), 600))(t).ID
	_, attach := user.Put(bounds.Context(t), key, "", clientv3.WithIgnoreValue(), clientv3.WithLease(lease))
	tc.Value(kv.Put(bounds.Context(t), key, "", clientv3.WithIgnoreValue(), clientv3.WithLease(lease)))(t)
	_, revoke := user.Revoke(bounds.Context(t), lease)
	_, wipe := user.Delete(bounds.Context(t), "", clientv3.WithPrefix())
	if want := rpctypes.ErrPermissionDenied; attach != want || revoke != want || wipe != want {
		t.Errorf("attaching a lease: %v; revoking it: %v; deleting all keys: %v", attach, revoke, wipe)
	}
	c.run("limit", "remove", "/a/", "--user=root:root")
	c.run("limit", "remove", "/b/", "--user=root:root")
	tc.Value(user.Delete(bounds.Context(t), "", clientv3.WithPrefix()))(t)
}

func TestListNamesSilentMember(t *testing.T) {
	tc.SkipIfShort(t)
	c := newCluster(t, 3)
	c.start().run("pd", "transfer", "n1")
	if out := c.run("limit", "set", "/t/a/", "--size", "256KiB"); strings.Contains(out, "warning") {
		t.Errorf("got %s", out)
	}
	tc.Must(t, c.Nodes[2].Kill())
	if out := c.run("limit", "list"); !strings.Contains(out, `warning: member "n3" did not respond`) {
		t.Errorf("got %s", out)
	}
}
