package cases

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"

	tc "braid/cmd/tests/testcluster"
)

// These cases always have production settings, because clientv3 logs in before each stream that it opens.

const watchedKey = "watched"

func startWithPasswords(t *testing.T, size int) *tc.Cluster {
	c := oneRegion.prepare(t, size)
	for _, n := range c.Nodes {
		n.Env = []string{"GOMAXPROCS=2"} // so that logins queue on any machine
	}
	c.StartProduction()
	return c
}

// checkWatches writes watchedKey, and requires that each watch delivers the write.
func checkWatches(c *tc.Cluster, watches ...clientv3.WatchChan) {
	c.T.Helper()
	var put *clientv3.PutResponse
	bounds.Eventually(c.T, "writing after the fault", func(ctx context.Context) (err error) {
		put, err = c.KV().Put(ctx, watchedKey, "")
		return err
	})
	ended := map[string]int{}
	for _, watch := range watches {
		if err := awaitEvent(bounds.Context(c.T), watch, put.Header.Revision); err != nil {
			ended[err.Error()]++
		}
	}
	if len(ended) > 0 {
		c.T.Fatalf("of %d watches, these failed: %v", len(watches), ended)
	}
}

func awaitEvent(ctx context.Context, watch clientv3.WatchChan, revision int64) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case resp, open := <-watch:
			if !open || resp.Err() != nil {
				return fmt.Errorf("closed (%v)", resp.Err())
			}
			if n := len(resp.Events); n > 0 && resp.Events[n-1].Kv.ModRevision >= revision {
				return nil
			}
		}
	}
}

// watchKey watches in the background. It keeps the last response, which clientv3 drops unless it is read at once.
func watchKey(t *testing.T, client *clientv3.Client) clientv3.WatchChan {
	responses := make(chan clientv3.WatchResponse, 100) // more than a test writes
	go func() {
		defer close(responses)
		for resp := range client.Watch(t.Context(), watchedKey, clientv3.WithRev(1)) {
			responses <- resp
		}
	}()
	return responses
}

// TestRestartKeepsClients: no watch, session or lock ends when all clients of a node log in at once.
func TestRestartKeepsClients(t *testing.T) {
	parallel(t)
	for _, size := range []struct{ nodes, clients, restarts int }{{1, 3, scaled(2, 10)}, {3, 100, 1}} {
		t.Run(fmt.Sprint(size.clients, " clients"), func(t *testing.T) {
			c := startWithPasswords(t, size.nodes)
			n := c.Nodes[0]
			c.Config.DialTimeout = bounds.Timeout // also bounds a session's first renewal
			var watches []clientv3.WatchChan
			var sessions []*concurrency.Session
			for range size.clients {
				client := c.Dial(n)
				watches = append(watches, watchKey(t, client))
				sessions = append(sessions, tc.Value(concurrency.NewSession(client, concurrency.WithTTL(120)))(t))
			}
			checkWatches(c, watches...)
			passLock := queueForLock(c, sessions)
			for range size.restarts {
				c.StopNodes(n)
				c.StartNodes(n)
				for _, s := range sessions {
					s.Client().ActiveConnection().ResetConnectBackoff()
				}
				checkWatches(c, watches...)
			}
			passLock()
			for _, s := range sessions {
				tc.Must(t, s.Ctx().Err())
			}
		})
	}
}

// queueForLock gives the first session a lock, for which the others wait. pass hands it through all of them.
func queueForLock(c *tc.Cluster, sessions []*concurrency.Session) (pass func()) {
	const name = "lock"
	t := c.T
	first := concurrency.NewMutex(sessions[0], name)
	tc.Must(t, first.Lock(bounds.Context(t)))
	results := make(chan error, len(sessions)-1)
	for _, s := range sessions[1:] {
		go func() {
			m := concurrency.NewMutex(s, name)
			err := m.Lock(t.Context())
			if err == nil {
				err = m.Unlock(t.Context())
			}
			results <- err
		}()
	}
	bounds.Eventually(t, "queueing for the lock", func(ctx context.Context) error {
		resp, err := c.KV().Get(ctx, name, clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err == nil && resp.Count < int64(len(sessions)) {
			return fmt.Errorf("%d of %d sessions", resp.Count, len(sessions))
		}
		return err
	})
	return func() {
		tc.Must(t, first.Unlock(bounds.Context(t)))
		for range cap(results) {
			tc.Must(t, await(t, "the lock", results))
		}
	}
}

func await[V any](t *testing.T, what string, from <-chan V) (v V) {
	t.Helper()
	select {
	case v = <-from:
	case <-bounds.Context(t).Done():
		t.Fatalf("timed out waiting for %s", what)
	}
	return v
}

// dialWith returns a client of the first node. Its interceptors run after clientv3's own.
func dialWith(c *tc.Cluster, interceptor grpc.DialOption) *clientv3.Client {
	c.Config.DialOptions = []grpc.DialOption{interceptor}
	defer func() { c.Config.DialOptions = nil }()
	return c.Dial(c.Nodes[0])
}

// TestRestartAfterLogin: a watch outlives the loss of the token that clientv3 has just fetched for it.
func TestRestartAfterLogin(t *testing.T) {
	parallel(t)
	c := startWithPasswords(t, 1)
	loggedIn, restarted := make(chan struct{}), make(chan struct{})
	awaitRestart := sync.OnceFunc(func() {
		close(loggedIn)
		<-restarted
	})
	resume := sync.OnceFunc(func() { close(restarted) })
	defer resume()
	watch := watchKey(t, dialWith(c, grpc.WithChainStreamInterceptor(
		func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			awaitRestart()
			return open(ctx, desc, conn, method, opts...)
		})))
	await(t, "the login", loggedIn)
	c.KillNodes(c.Nodes...)
	c.StartAll()
	resume()
	checkWatches(c, watch)
}

// TestLoginWithoutQuorum: a watch outlives a login that times out.
func TestLoginWithoutQuorum(t *testing.T) {
	if *onEtcd {
		t.Skip("on etcd, the watch closes")
	}
	parallel(t)
	c := startWithPasswords(t, 3)
	failed := make(chan struct{})
	fail := sync.OnceFunc(func() { close(failed) })
	client := dialWith(c, grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			err := invoke(ctx, method, req, reply, conn, opts...)
			if err != nil {
				fail()
			}
			return err
		}))
	c.KV() // logs in while it can
	c.KillNodes(c.Nodes[1:]...)
	watch := watchKey(t, client)
	await(t, "a failed login", failed)
	c.StartNodes(c.Nodes[1:]...)
	checkWatches(c, watch)
}

// TestWatchWithFixedToken: a client that cannot log in again learns that its token is invalid.
func TestWatchWithFixedToken(t *testing.T) {
	parallel(t)
	c := startWithPasswords(t, 1)
	c.Config = clientv3.Config{Token: "expired.0"}
	resp := await(t, "the cancellation", watchKey(t, c.KV()))
	if got, want := fmt.Sprint(resp.Err()), rpctypes.ErrGRPCInvalidAuthToken.Error(); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// TestRestartsKeepTokens: an idle client's token outlives a rolling restart. npm's etcd3 can deadlock if it does not.
func TestRestartsKeepTokens(t *testing.T) {
	if *onEtcd {
		t.Skip("on etcd, the token is lost")
	}
	parallel(t)
	c := startWithPasswords(t, 3)
	login := tc.Value(c.KV().Authenticate(bounds.Context(t), c.Config.Username, c.Config.Password))(t)
	for _, n := range c.Nodes {
		c.StopNodes(n)
		c.StartNodes(n)
	}
	c.Config = clientv3.Config{Token: login.Token}
	for _, n := range c.Nodes {
		tc.Value(c.Dial(n).Get(bounds.Context(t), watchedKey))(t)
	}
}
