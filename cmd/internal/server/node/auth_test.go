package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/metadata"

	"braid/cmd/internal/base/config"
)

// clientOf returns etcd's client of a node, of a user unless the name is empty.
func (n *testNode) clientOf(user string) *clientv3.Client {
	n.t.Helper()
	cfg := clientv3.Config{Endpoints: []string{n.cfg.AdvertiseClientURLs[0].Host}, Username: user}
	if user != "" {
		cfg.Password = "pw"
	}
	c, err := clientv3.New(cfg)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { c.Close() })
	return c
}

// TestRevokedAtOnce takes a permission away through one node, and at once uses it through the others, with a token
// from before: nothing that comes after the answer is executed, in whichever region its keys are.
func TestRevokedAtOnce(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	shapes(t, 3, func(t *testing.T, c *testCluster) {
		ctx := within(t)
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		anyone := c.nodes[0].clientOf("")
		for _, u := range []string{"root", "u"} {
			must(anyone.UserAdd(ctx, u, "pw"))
		}
		must(anyone.UserGrantRole(ctx, "root", "root"))
		must(anyone.RoleAdd(ctx, "r"))
		must(anyone.UserGrantRole(ctx, "u", "r"))
		must(anyone.AuthEnable(ctx))
		for _, n := range c.nodes {
			if _, err := n.clientOf("").Put(ctx, "b", "1"); !errors.Is(err, rpctypes.ErrUserEmpty) {
				t.Errorf("node %d, without a name: %v", n.i, err)
			}
		}
		root := c.nodes[0].clientOf("root")
		users := []*clientv3.Client{c.nodes[1].clientOf("u"), c.nodes[2].clientOf("u")}
		keys := []string{"b", "k", "t"}
		for round := range 15 {
			must(root.RoleGrantPermission(ctx, "r", "a", "z", clientv3.PermissionType(clientv3.PermReadWrite)))
			for _, u := range users {
				for _, k := range keys {
					must(u.Put(ctx, k, fmt.Sprint(round)))
				}
			}
			must(root.RoleRevokePermission(ctx, "r", "a", "z"))
			for i, u := range users {
				for _, k := range keys {
					if _, err := u.Put(ctx, k, "late"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
						t.Errorf("round %d: put %s through node %d after the answer: %v", round, k, i+1, err)
					}
					if _, err := u.Get(ctx, k); !errors.Is(err, rpctypes.ErrPermissionDenied) {
						t.Errorf("round %d: get %s through node %d after the answer: %v", round, k, i+1, err)
					}
				}
				if _, err := u.Txn(ctx).Then(clientv3.OpPut("b", "late"), clientv3.OpPut("t", "late")).Commit(); !errors.Is(err, rpctypes.ErrPermissionDenied) {
					t.Errorf("round %d: a transaction through node %d after the answer: %v", round, i+1, err)
				}
			}
		}
		r, err := root.Get(ctx, "a", clientv3.WithRange("z"))
		if err != nil || len(r.Kvs) != len(keys) {
			t.Fatal(r, err)
		}
		for _, kv := range r.Kvs {
			if string(kv.Value) != "14" {
				t.Errorf("%s is %s in the end", kv.Key, kv.Value)
			}
		}
		w := <-users[0].Watch(ctx, "b")
		if err := w.Err(); err == nil || !strings.Contains(err.Error(), "permission denied") {
			t.Errorf("a watch without permission: %v", err)
		}

		// Etcd's lock service makes requests in the name of whoever asks it.
		must(root.RoleGrantPermission(ctx, "r", "lock", "lock0", clientv3.PermissionType(clientv3.PermReadWrite)))
		lease, err := users[0].Grant(ctx, 60)
		must(lease, err)
		token, err := users[0].Authenticate(ctx, "u", "pw")
		must(token, err)
		lctx := metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token.Token)
		locks := v3lockpb.NewLockClient(c.nodes[2].conn) // which did not give out the token
		must(locks.Lock(lctx, &v3lockpb.LockRequest{Name: []byte("lock/x"), Lease: int64(lease.ID)}))
		if _, err := locks.Lock(lctx, &v3lockpb.LockRequest{Name: []byte("other"), Lease: int64(lease.ID)}); err == nil || !strings.Contains(err.Error(), "permission denied") {
			t.Errorf("a lock without permission: %v", err)
		}
	})
}

// enableAuth makes root and a user u who may do nothing, and turns authentication on.
func (c *testCluster) enableAuth(ctx context.Context) {
	c.t.Helper()
	c.addUsers(ctx)
	c.noError(second(c.nodes[0].clientOf("").AuthEnable(ctx)))
}

// addUsers adds root, with the role of that name, and u.
func (c *testCluster) addUsers(ctx context.Context) {
	c.t.Helper()
	anyone := c.nodes[0].clientOf("")
	for _, err := range []error{
		second(anyone.UserAdd(ctx, "root", "pw")), second(anyone.UserAdd(ctx, "u", "pw")),
		second(anyone.UserGrantRole(ctx, "root", "root")),
	} {
		if err != nil {
			c.t.Fatal(err)
		}
	}
}

// TestRevokeAttachedMeanwhile has a user who may put nothing revoke a lease while root attaches a key to it: either the
// revocation is refused, or the put finds no lease.
func TestRevokeAttachedMeanwhile(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	shapes(t, 3, func(t *testing.T, c *testCluster) {
		ctx := within(t)
		c.enableAuth(ctx)
		root, u := c.nodes[0].clientOf("root"), c.nodes[1].clientOf("u")
		refused := 0
		for round := range 100 {
			l, err := root.Grant(ctx, 60)
			if err != nil {
				t.Fatal(err)
			}
			revoked := make(chan error, 1)
			go func() { revoked <- second(u.Revoke(ctx, l.ID)) }()
			_, err = root.Put(ctx, "secret", fmt.Sprint(round), clientv3.WithLease(l.ID))
			rerr := <-revoked
			switch {
			case errors.Is(err, rpctypes.ErrLeaseNotFound) && rerr == nil:
			case err == nil && errors.Is(rerr, rpctypes.ErrPermissionDenied):
				refused++
			default:
				t.Errorf("round %d: put: %v, revocation: %v", round, err, rerr)
			}
		}
		l, err := root.Grant(ctx, 60)
		if err == nil {
			_, err = root.Put(ctx, "secret", "in the end", clientv3.WithLease(l.ID))
		}
		if _, rerr := u.Revoke(ctx, l.ID); err != nil || !errors.Is(rerr, rpctypes.ErrPermissionDenied) {
			t.Errorf("a lease with a key of root's: %v, %v", err, rerr)
		}
		t.Logf("%d of 100 refused", refused)
	})
}

// TestCompactAfterRevocation: nobody compacts who was root before.
func TestCompactAfterRevocation(t *testing.T) {
	t.Parallel()
	shapes(t, 3, func(t *testing.T, c *testCluster) {
		ctx := within(t)
		c.enableAuth(ctx)
		root := c.nodes[0].clientOf("root")
		users := []*clientv3.Client{c.nodes[1].clientOf("u"), c.nodes[2].clientOf("u")}
		for round := range 20 {
			r, err := root.Put(ctx, "k", fmt.Sprint(round))
			if err != nil {
				t.Fatal(err)
			}
			for _, err := range []error{second(root.UserGrantRole(ctx, "u", "root")), second(root.UserRevokeRole(ctx, "u", "root"))} {
				if err != nil {
					t.Fatal(err)
				}
			}
			if _, err := users[round%2].Compact(ctx, r.Header.Revision); !errors.Is(err, rpctypes.ErrPermissionDenied) {
				t.Errorf("round %d: %v", round, err)
			}
		}
	})
}

// TestLocksOfUsers lets two users wait at one node, each for a lock and an election that only they may see: what the node
// asks for one of them it does not ask in the name of the other.
func TestLocksOfUsers(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	c.start(c.nodes...)
	ctx, n := within(t), c.nodes[0]
	anyone := n.clientOf("")
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	names := []string{"u", "w"}
	must(anyone.UserAdd(ctx, "root", "pw"))
	must(anyone.UserGrantRole(ctx, "root", "root"))
	for _, name := range names {
		must(anyone.UserAdd(ctx, name, "pw"))
		must(anyone.RoleAdd(ctx, name))
		must(anyone.RoleGrantPermission(ctx, name, name+"/", name+"0", clientv3.PermissionType(clientv3.PermReadWrite)))
		must(anyone.UserGrantRole(ctx, name, name))
	}
	must(anyone.AuthEnable(ctx))

	root, locks, elections := n.clientOf("root"), v3lockpb.NewLockClient(n.conn), v3electionpb.NewElectionClient(n.conn)
	held := make(map[string]*v3lockpb.LockResponse)
	as := make(map[string]context.Context)
	locked, leaders := make(chan error, len(names)), make(chan error, len(names))
	for i, name := range names {
		user := n.clientOf(name)
		token, err := user.Authenticate(ctx, name, "pw")
		must(token, err)
		as[name] = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token.Token)
		lease := func() int64 {
			g, err := user.Grant(ctx, 600)
			must(g, err)
			return int64(g.ID)
		}
		held[name], err = locks.Lock(as[name], &v3lockpb.LockRequest{Name: []byte(name + "/lock"), Lease: lease()})
		must(held[name], err)
		second := lease()
		go func() {
			_, err := locks.Lock(as[name], &v3lockpb.LockRequest{Name: []byte(name + "/lock"), Lease: second})
			locked <- err
		}()
		go func() {
			s, err := elections.Observe(as[name], &v3electionpb.LeaderRequest{Name: []byte(name + "/vote")})
			if err == nil {
				_, err = s.Recv()
			}
			leaders <- err
		}()
		// Each waits by a watch for the lock and one for the election.
		c.eventually("both wait", func() bool {
			return n.n.watches.Stats().Watchers == int64(2*(i+1)) || len(locked)+len(leaders) > 0
		})
	}
	for _, name := range names {
		must(locks.Unlock(as[name], &v3lockpb.UnlockRequest{Key: held[name].Key}))
		must(root.Put(ctx, name+"/vote/1", "me"))
	}
	for range names {
		if err := <-locked; err != nil {
			t.Errorf("who waited for a lock: %v", err)
		}
		if err := <-leaders; err != nil {
			t.Errorf("who waited for a leader: %v", err)
		}
	}
	c.stop(c.nodes...)
}

// TestUsersSurvive restarts a node whose users and tokens are of before.
func TestUsersSurvive(t *testing.T) {
	t.Parallel()
	shapes(t, 1, func(t *testing.T, c *testCluster) {
		ctx := within(t)
		n := c.nodes[0]
		anyone := n.clientOf("")
		for _, err := range []error{
			second(anyone.UserAdd(ctx, "root", "pw")), second(anyone.UserGrantRole(ctx, "root", "root")), second(anyone.AuthEnable(ctx)),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}
		root := n.clientOf("root")
		if _, err := root.Put(ctx, "a", "1"); err != nil {
			t.Fatal(err)
		}
		c.restart(n)
		if _, err := n.clientOf("").Get(ctx, "a"); !errors.Is(err, rpctypes.ErrUserEmpty) {
			t.Errorf("without a name after the restart: %v", err)
		}
		// Its token is gone with the node that gave it out: the client gets another one.
		if r, err := root.Get(ctx, "a"); err != nil || len(r.Kvs) != 1 {
			t.Errorf("root after the restart: %v, %v", r, err)
		}
		if st, err := root.AuthStatus(ctx); err != nil || !st.Enabled || st.AuthRevision != 3 {
			t.Errorf("status after the restart: %v, %v", st, err)
		}
	})
}

func second[T any](_ T, err error) error { return err }

// TestBadToken refuses options of tokens that do not work.
func TestBadToken(t *testing.T) {
	c := newCluster(t, 1, func(c *config.Config) { c.AuthToken = "jwt,sign-method=RS256" })
	if err := c.nodes[0].tryStart(context.Background()); err == nil || !strings.Contains(err.Error(), "--auth-token") {
		t.Errorf("a start with a token method without a key: %v", err)
	}
}
