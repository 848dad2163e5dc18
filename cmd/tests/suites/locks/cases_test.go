//go:build linux

package locks

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// call is a Lock or Campaign call in the background.
type call struct {
	claim
	member int
	cancel context.CancelFunc
	done   chan struct{}
	grant  grant
	err    error
}

func (c *cluster) newClaim(s service, name string) claim {
	return claim{s, name, int64(tc.Value(c.KV().Grant(bounds.Context(c.T), longTTL))(c.T).ID)}
}

func (c *cluster) begin(member int, cl claim) *call {
	ctx, cancel := context.WithCancel(tc.Value(c.logIn(bounds.Context(c.T), member))(c.T))
	call := &call{claim: cl, member: member, cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(call.done)
		call.grant, call.err = cl.acquire(ctx, c.conns[member])
	}()
	return call
}

func (call *call) result() (grant, error) {
	<-call.done
	return call.grant, call.err
}

// enqueue begins a call, and returns once its member has a watch for it.
func (c *cluster) enqueue(member int, cl claim) *call {
	c.T.Helper()
	const watchers = "etcd_debugging_mvcc_watcher_total"
	url := c.Nodes[member].ClientURL()
	before := tc.Value(tc.Metric(bounds.Context(c.T), url, watchers))(c.T)
	call := c.begin(member, cl)
	bounds.Eventually(c.T, "the call waits", func(ctx context.Context) error {
		return tc.CheckMetric(ctx, url, watchers, func(now float64) bool { return now > before })
	})
	return call
}

// hold acquires a free name at the first member.
func (c *cluster) hold(s service, name string) grant {
	c.T.Helper()
	return tc.Value(c.begin(0, c.newClaim(s, name)).result())(c.T)
}

func (c *cluster) release(g grant) {
	c.T.Helper()
	tc.Value(c.KV().Delete(bounds.Context(c.T), g.key))(c.T)
}

// awaitEnd returns once a call has ended at its member.
func (c *cluster) awaitEnd(call *call) {
	c.T.Helper()
	bounds.Eventually(c.T, "the call ends at its member", func(context.Context) error {
		records, err := c.audited(call.member, call.claim)
		if err == nil && !slices.ContainsFunc(records, func(r auditRecord) bool { return r.ends(call.claim) }) {
			err = errors.New("no audit record")
		}
		return err
	})
}

// get returns nil if the key does not exist.
func (c *cluster) get(key string) *mvccpb.KeyValue {
	c.T.Helper()
	if kvs := tc.Value(c.KV().Get(bounds.Context(c.T), key))(c.T).Kvs; len(kvs) > 0 {
		return kvs[0]
	}
	return nil
}

// expectNoKey checks a call's key once the call has ended.
func (c *cluster) expectNoKey(call *call, when string) {
	c.T.Helper()
	c.awaitEnd(call)
	if c.get(call.key()) != nil {
		c.T.Errorf("%s: the key stays %s", call.service, when)
	}
}

var services = []service{lock, election}

// Each call has a member of its own, so that enqueue sees its watch.
func TestCancellationSparesASharedKey(t *testing.T) {
	t.Parallel()
	for _, s := range services {
		t.Run(string(s), func(t *testing.T) {
			t.Parallel()
			c := start(t, false)
			for _, canceled := range []int{0, 1} {
				name := fmt.Sprint("/waiting/", canceled)
				holder, cl := c.hold(s, name), c.newClaim(s, name)
				calls := []*call{c.enqueue(1, cl), c.enqueue(2, cl)}
				calls[canceled].cancel()
				c.awaitEnd(calls[canceled])
				if canceled == 0 && c.get(cl.key()) == nil { // the later call does delete it, and the earlier one queues again
					t.Error("canceling the earlier call deleted the key that the later one awaits")
				}
				c.release(holder)
				if _, err := calls[1-canceled].result(); err != nil {
					t.Errorf("after canceling call %d: %v", canceled, err)
				}
				c.awaitNoWatchers()
			}

			holder, cl := c.hold(s, "/paused"), c.newClaim(s, "/paused")
			stale := c.enqueue(2, cl)
			tc.Must(t, c.Nodes[2].Pause())
			stale.cancel()
			bounds.Eventually(t, "releasing", func(ctx context.Context) error { return tc.ErrOf(holder.release(ctx, c.conns[0])) })
			bounds.Eventually(t, "repeating the call", func(ctx context.Context) error { return tc.ErrOf(cl.acquire(ctx, c.conns[0])) })
			tc.Must(t, c.Nodes[2].Resume())
			c.awaitEnd(stale)
			if c.get(cl.key()) == nil {
				t.Error("the resumed member deleted the held key")
			}
		})
	}
}

func TestLastOfSeveralCallsCleansUp(t *testing.T) {
	t.Parallel()
	for _, s := range services {
		t.Run(string(s), func(t *testing.T) {
			t.Parallel()
			c := start(t, false)
			for _, order := range [][]int{{0, 1}, {1, 0}} {
				name := fmt.Sprint("/repeated/", order[0])
				c.hold(s, name)
				cl := c.newClaim(s, name)
				calls := []*call{c.enqueue(1, cl), c.enqueue(2, cl)}
				for _, i := range order {
					calls[i].cancel()
					c.awaitEnd(calls[i])
				}
				if c.get(cl.key()) != nil {
					t.Errorf("the key stays after the calls %v were canceled", order)
				}
				c.awaitNoWatchers()
			}
		})
	}
}

// The adopter waits at a paused member while the creator gets the lock.
func TestAdopterSparesAHeldKey(t *testing.T) {
	t.Parallel()
	c := start(t, false)
	holder, cl := c.hold(lock, "/held"), c.newClaim(lock, "/held")
	creator, adopter := c.enqueue(1, cl), c.enqueue(2, cl)
	tc.Must(t, c.Nodes[2].Pause())
	adopter.cancel()
	bounds.Eventually(t, "releasing", func(ctx context.Context) error { return tc.ErrOf(holder.release(ctx, c.conns[0])) })
	if _, err := creator.result(); err != nil { // a failover may have ended its wait
		bounds.Eventually(t, "repeating the call", func(ctx context.Context) error { return tc.ErrOf(cl.acquire(ctx, c.conns[1])) })
	}
	tc.Must(t, c.Nodes[2].Resume())
	c.awaitEnd(adopter)
	if c.get(cl.key()) == nil {
		t.Error("the adopter deleted the held key")
	}
}

func (c *cluster) awaitNoWatchers() {
	c.T.Helper()
	for _, n := range c.Nodes {
		bounds.Eventually(c.T, "the watches end", func(ctx context.Context) error {
			return tc.CheckMetric(ctx, n.ClientURL(), "etcd_debugging_mvcc_watcher_total", func(now float64) bool { return now == 0 })
		})
	}
}

func TestStopRemovesWaitingKeys(t *testing.T) {
	t.Parallel()
	c := start(t, false)
	var calls []*call
	for _, s := range services {
		name := "/" + string(s)
		c.hold(s, name)
		calls = append(calls, c.enqueue(2, c.newClaim(s, name)))
	}
	observer := tc.Value(v3electionpb.NewElectionClient(c.conns[2]).Observe(bounds.Context(t), &v3electionpb.LeaderRequest{Name: []byte("/" + election)}))(t)
	tc.Value(observer.Recv())(t)

	c.StopNodes(c.Nodes[2])
	for _, call := range calls {
		if _, err := call.result(); status.Code(err) != codes.Unavailable {
			t.Errorf("%s: got %v, want Unavailable", call.service, err)
		}
		c.expectNoKey(call, "after SIGTERM")
	}
	if _, err := observer.Recv(); status.Code(err) != codes.Unavailable {
		t.Errorf("Observe: got %v, want Unavailable", err)
	}
}

func TestCleanupNeedsNoCredentials(t *testing.T) {
	t.Parallel()
	const tokenTTL = 2 * time.Second
	c := start(t, true, fmt.Sprint("--auth-token-ttl=", tokenTTL.Seconds()))
	var holders []grant
	var canceled, expired []*call
	for _, s := range services {
		name := "/" + string(s)
		holders = append(holders, c.hold(s, name))
		expired = append(expired, c.enqueue(1, c.newClaim(s, name)))
	}
	for _, call := range expired {
		canceled = append(canceled, c.enqueue(2, c.newClaim(call.service, call.name)))
	}
	for _, call := range canceled {
		call.cancel()
		c.expectNoKey(call, "after a cancellation")
		records := tc.Value(c.audited(call.member, call.claim))(t)
		if !slices.ContainsFunc(records, func(r auditRecord) bool { return r.has("delete", call.key()) && r.User == user && r.Error == "" }) {
			t.Errorf("%s: the audit log does not attribute the deletion to the caller: %v", call.service, records)
		}
	}

	// Any use of a token would restart its TTL. Members remove expired tokens once a second.
	tc.Must(t, proc.Wait(t.Context(), tokenTTL+2*time.Second))
	for i, call := range expired {
		c.release(holders[i])
		if _, err := call.result(); !errors.Is(rpctypes.Error(err), rpctypes.ErrInvalidAuthToken) {
			t.Errorf("%s: got %v, want an invalid token", call.service, err)
		}
		c.expectNoKey(call, "after its token expired")
	}

	c.awaitNoWatchers()
	holder := c.hold(lock, "/revoked")
	revoked := c.enqueue(1, c.newClaim(lock, "/revoked"))
	tc.Value(c.KV().UserRevokeRole(bounds.Context(t), user, user))(t)
	c.release(holder)
	if _, err := revoked.result(); err == nil {
		t.Error("a user without the role got the lock")
	}
	c.expectNoKey(revoked, "after its role was revoked")
}

func TestWaiterWithoutItsKeyFails(t *testing.T) {
	t.Parallel()
	c := start(t, false)
	for i, s := range services {
		name := "/" + string(s)
		holder := c.hold(s, name)
		waiter := c.enqueue(1+i, c.newClaim(s, name))
		tc.Value(c.KV().Revoke(bounds.Context(t), clientv3.LeaseID(waiter.lease)))(t)
		c.release(holder)
		if _, err := waiter.result(); err == nil {
			t.Errorf("%s succeeded although its lease was revoked", s)
		}
	}
}

// Clients that run clientv3's recipes share a queue with the services, and a repeated call keeps the key's place and value.
func TestRecipesShareTheQueue(t *testing.T) {
	t.Parallel()
	c := start(t, false)
	ctx, cl := bounds.Context(t), c.newClaim(election, "/vote")
	session := tc.Value(concurrency.NewSession(c.KV()))(t)
	recipe := concurrency.NewElection(session, cl.name)
	first := tc.Value(cl.acquire(ctx, c.conns[1]))(t)
	elected := make(chan error, 1)
	go func() { elected <- recipe.Campaign(ctx, "recipe") }()

	for _, again := range []claim{{lock, cl.name, cl.lease}, cl, cl} {
		tc.Value(again.acquire(ctx, c.conns[2]))(t)
		kv := tc.Value(concurrency.NewElection(session, cl.name).Leader(ctx))(t).Kvs[0]
		if kv.CreateRevision != first.leader.Rev || string(kv.Value) != cl.key() || kv.Lease != cl.lease || kv.Version > 2 {
			t.Errorf("after a repeated %s, the leader is %v", again.service, kv)
		}
	}
	elections := v3electionpb.NewElectionClient(c.conns[0])
	tc.Value(elections.Campaign(ctx, &v3electionpb.CampaignRequest{Name: []byte(cl.name), Lease: cl.lease, Value: []byte("new")}))(t)
	if kv := c.get(cl.key()); string(kv.Value) != "new" {
		t.Errorf("after a Campaign with another value, the key is %v", kv)
	}
	if len(elected) > 0 {
		t.Fatal("two leaders")
	}
	tc.Value(first.release(ctx, c.conns[0]))(t)
	tc.Must(t, <-elected)

	waiter := c.enqueue(2, cl)
	tc.Must(t, recipe.Resign(ctx))
	tc.Value(waiter.result())(t)
}
