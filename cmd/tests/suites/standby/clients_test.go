package standby

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

func withLease(c *cluster, ttl int64) clientv3.OpOption { return clientv3.WithLease(c.grant(ttl)) }

// TestClients keeps a watch, a lease and a writer running behind a proxy, through an aborted cut-over and a completed one.
func TestClients(t *testing.T) {
	t.Parallel()
	for _, auth := range []bool{false, true} {
		t.Run(fmt.Sprint("auth=", auth), func(t *testing.T) {
			inShort(t)
			testClients(t, auth)
		})
	}
}

func testClients(t *testing.T, auth bool) {
	source := startSource(t, etcd, 1)
	if auth {
		source.enableAuth()
	}
	s := startStandby(source, 1)
	address := startProxy(t, source.Nodes[0])
	client := source.DialURLs(address.url())

	lease := source.grant(9)
	first := source.put("/leased", "", clientv3.WithLease(lease))
	renewals, err := client.KeepAlive(t.Context(), lease)
	tc.Must(t, err)
	var renewed, seen, acknowledged atomic.Int64
	repeat(t, func(context.Context) error {
		if <-renewals == nil {
			return errors.New("the keep-alive ended")
		}
		renewed.Add(1)
		return nil
	})
	// Each revision has one event, so they must count up.
	watch := client.Watch(clientv3.WithRequireLeader(t.Context()), "", clientv3.WithPrefix(), clientv3.WithRev(first))
	seen.Store(first - 1)
	repeat(t, func(context.Context) error {
		resp, ok := <-watch
		if !ok || resp.Err() != nil {
			return fmt.Errorf("the watch ended after revision %d: %v", seen.Load(), resp.Err())
		}
		for _, e := range resp.Events {
			if want := seen.Add(1); e.Kv.ModRevision != want || e.Type != clientv3.EventTypePut {
				return fmt.Errorf("the watch delivered %v, want a put at revision %d", e, want)
			}
		}
		return nil
	})
	repeat(t, func(ctx context.Context) error {
		if resp, err := client.Put(ctx, "/written", ""); err == nil {
			if last := acknowledged.Swap(resp.Header.Revision); last >= resp.Header.Revision {
				return fmt.Errorf("a write has revision %d after %d", resp.Header.Revision, last)
			}
		}
		return proc.Wait(ctx, 10*time.Millisecond)
	})
	progress := func(counters ...*atomic.Int64) {
		t.Helper()
		for _, counter := range counters {
			before := counter.Load()
			if proc.Poll(bounds.Context(t), 20*time.Millisecond, func() (bool, error) { return counter.Load() > before || t.Failed(), nil }) != nil {
				t.Fatalf("the client is stuck after %d renewals, the write of revision %d and the event of %d", renewed.Load(), acknowledged.Load(), seen.Load())
			}
		}
		if t.Failed() {
			t.FailNow()
		}
	}
	progress(&acknowledged, &seen)

	back := newHook(t)
	c := s.beginCutover("--switch-back-command=" + back.script())
	address.switchTo(s.Nodes[0])
	address.awaitConnection(t)
	c.to.exit(1)
	back.await(c.Command)
	address.switchTo(source.Nodes[0])
	back.exit(0)
	c.Fails()
	progress(&acknowledged, &seen, &renewed)

	c = s.beginCutover()
	address.switchTo(s.Nodes[0])
	address.awaitConnection(t)
	c.to.exit(0)
	c.Succeeds()
	source.KillNodes(source.Nodes...)
	progress(&renewed, &renewed, &acknowledged)
	last := acknowledged.Load()
	for seen.Load() <= last {
		progress(&seen)
	}
	if s.get("/leased").Count != 1 {
		t.Error("the lease has ended")
	}
}

// TestLeases checks that a standby's leases do not expire, and that a promotion starts their clocks.
func TestLeases(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	link := startProxy(t, source.Nodes[0])
	const longTTL, shortTTL = 1000, 4
	loaded := source.grant(longTTL)
	s := startStandby(source, 1, "--standby-of="+link.url())
	followed, short := source.grant(longTTL), source.grant(shortTTL)
	source.put("/short", "", clientv3.WithLease(short))
	renewing, stopRenewing := context.WithCancel(t.Context())
	defer stopRenewing()
	tc.Must(t, tc.ErrOf(source.KV().KeepAlive(renewing, short)))
	want := source.record()
	s.checkEqual(want)

	link.switchTo(nil)
	tc.Must(t, proc.Wait(t.Context(), (shortTTL+2)*time.Second))
	s.checkEqual(want)
	link.switchTo(source.Nodes[0])

	c := s.beginCutover()
	stopRenewing()
	switched := time.Now()
	c.to.exit(0)
	c.Succeeds()
	for _, id := range []clientv3.LeaseID{loaded, followed} {
		resp, err := s.KV().TimeToLive(bounds.Context(t), id)
		tc.Must(t, err)
		if least := longTTL - 1 - int64(time.Since(switched).Seconds()); resp.TTL < least || resp.GrantedTTL != longTTL {
			t.Errorf("a lease has %d of %d s left, want at least %d of %d", resp.TTL, resp.GrantedTTL, least, longTTL)
		}
	}
	resp := <-s.KV().Watch(bounds.Context(t), "/short", clientv3.WithRev(want.Revision+1))
	if len(resp.Events) != 1 || resp.Events[0].Type != clientv3.EventTypeDelete {
		t.Fatalf("want the lease's expiry, got %+v", resp)
	}
	if lived := time.Since(switched); lived < shortTTL*time.Second {
		t.Errorf("a lease of %d s ended %s after the promotion", shortTTL, lived)
	}
}
