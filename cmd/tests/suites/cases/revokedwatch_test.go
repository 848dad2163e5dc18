package cases

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// readers is a cluster with authentication, whose users may read the keys "a" and "z" by roles of those names.
type readers struct {
	*tc.Cluster
	root *clientv3.Client
}

func startSplit(t *testing.T, size int, args ...string) *tc.Cluster {
	return tc.New(t, bounds, tc.Braid(t), size, append(args, "--region-split-keys=m", "--bcrypt-cost=4")...).StartAll()
}

func enableReaders(t *testing.T, c *tc.Cluster) readers {
	c.EnableAuth("pw")
	r := readers{c, tc.Dial(t, clientv3.Config{Endpoints: tc.URLs(c.Nodes[0]), Username: "root", Password: "pw"})}
	for _, key := range []string{"a", "z"} {
		tc.Value(r.root.RoleAdd(bounds.Context(t), key))(t)
		tc.Value(r.root.RoleGrantPermission(bounds.Context(t), key, key, "", clientv3.PermissionType(clientv3.PermRead)))(t)
	}
	return r
}

// add adds a user, and returns its client of an endpoint.
func (r readers) add(t *testing.T, user, endpoint string) *clientv3.Client {
	ctx := bounds.Context(t)
	tc.Value(r.root.UserAdd(ctx, user, "pw"))(t)
	tc.Value(r.root.UserGrantRole(ctx, user, "a"))(t)
	tc.Value(r.root.UserGrantRole(ctx, user, "z"))(t)
	return tc.Dial(t, clientv3.Config{Endpoints: []string{endpoint}, Username: user, Password: "pw"})
}

func (r readers) put(t *testing.T, key string) int64 {
	return tc.Value(r.root.Put(bounds.Context(t), key, "secret"))(t).Header.Revision
}

// watch returns a watch that has delivered an event. It keeps the last response, as watchKey does.
func (r readers) watch(t *testing.T, client *clientv3.Client, key string) clientv3.WatchChan {
	watch, responses := client.Watch(t.Context(), key, clientv3.WithCreatedNotify()), make(chan clientv3.WatchResponse, 100)
	go func() {
		defer close(responses)
		for resp := range watch {
			responses <- resp
		}
	}()
	await(t, "the creation", responses)
	tc.Must(t, awaitEvent(bounds.Context(t), responses, r.put(t, key)))
	return responses
}

func TestRevokedWatchEnds(t *testing.T) {
	parallel(t)
	r := enableReaders(t, startSplit(t, 3))
	endpoint := tc.URLs(r.Nodes[2])[0]

	// The clients suite has real clients. This test shows what they get, on a stream with two watches.
	t.Run("stream", func(t *testing.T) {
		login := tc.Value(r.add(t, "two", endpoint).Authenticate(bounds.Context(t), "two", "pw"))(t)
		ctx := metadata.AppendToOutgoingContext(bounds.Context(t), rpctypes.TokenFieldNameGRPC, login.Token)
		stream := tc.Value(pb.NewWatchClient(tc.Conn(t, r.Nodes[2].Endpoint())).Watch(ctx))(t)
		for _, key := range []string{"a", "z"} {
			tc.Must(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key)}}}))
			tc.Value(stream.Recv())(t)
		}
		wantEvent := func(id, rev int64) {
			t.Helper()
			if resp := tc.Value(stream.Recv())(t); resp.WatchId != id || len(resp.Events) != 1 || resp.Events[0].Kv.ModRevision != rev {
				t.Fatalf("got %v, want revision %d for watch %d", resp, rev, id)
			}
		}
		wantEvent(1, r.put(t, "z")) // which shows that both watches are confirmed

		tc.Value(r.root.UserRevokeRole(bounds.Context(t), "two", "a"))(t)
		held := r.put(t, "a")
		tc.Must(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}))
		last := r.put(t, "z")
		wantEvent(1, last)
		tc.Value(r.root.UserGrantRole(bounds.Context(t), "two", "a"))(t)
		wantEvent(0, held)
		if resp := tc.Value(stream.Recv())(t); len(resp.Events) > 0 || resp.Canceled || resp.Header.Revision < held {
			t.Fatalf("got %v, want progress", resp)
		}

		tc.Value(r.root.UserRevokeRole(bounds.Context(t), "two", "a"))(t)
		r.put(t, "a")
		if resp, err := stream.Recv(); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "permission denied") {
			t.Errorf("got %v, %v; want the end of the stream", resp, err)
		}
	})

	t.Run("observer", func(t *testing.T) {
		ctx, name := bounds.Context(t), []byte("election")
		observer := r.add(t, "observer", endpoint)
		tc.Value(r.root.UserGrantRole(ctx, "observer", "root"))(t)
		leader := tc.Value(v3electionpb.NewElectionClient(r.root.ActiveConnection()).Campaign(ctx, &v3electionpb.CampaignRequest{Name: name}))(t).Leader
		stream := tc.Value(v3electionpb.NewElectionClient(observer.ActiveConnection()).Observe(ctx, &v3electionpb.LeaderRequest{Name: name}))(t)
		tc.Value(stream.Recv())(t)
		tc.Value(r.root.UserRevokeRole(ctx, "observer", "root"))(t)
		r.put(t, string(leader.Key))
		if resp, err := stream.Recv(); !errors.Is(err, io.EOF) { // as etcd ends a refused observation
			t.Errorf("got %v, %v", resp, err)
		}
	})
}

// clientv3 panics if a progress response closely follows the server's cancellation of a watch.
func TestRoleChangesDoNotCrashClientv3(t *testing.T) {
	parallel(t)
	r := enableReaders(t, startSplit(t, 1))
	client := r.add(t, "user", tc.URLs(r.Nodes[0])[0])
	other := client.Watch(t.Context(), "z")
	go func() {
		for range other { // it keeps the stream open
		}
	}()
	go func() {
		for proc.Wait(t.Context(), 200*time.Microsecond) == nil {
			_ = client.RequestProgress(t.Context()) // the watches report the stream's errors
		}
	}()
	for range 100 {
		ctx, cancel := context.WithCancel(t.Context())
		watch := client.Watch(ctx, "a", clientv3.WithCreatedNotify())
		await(t, "the creation", watch)
		tc.Value(r.root.UserRevokeRole(bounds.Context(t), "user", "a"))(t)
		rev := r.put(t, "a")
		tc.Value(r.root.UserGrantRole(bounds.Context(t), "user", "a"))(t)
		tc.Must(t, awaitEvent(bounds.Context(t), watch, rev))
		cancel()
	}
}

func TestPermittedWatchStays(t *testing.T) {
	parallel(t)
	r := enableReaders(t, startSplit(t, 1, "--auth-token-ttl=1"))
	endpoint := tc.URLs(r.Nodes[0])[0]
	watches := []clientv3.WatchChan{r.watch(t, r.add(t, "idle", endpoint), "a"), r.watch(t, r.add(t, "changed", endpoint), "a")}
	r.watch(t, r.add(t, "other", endpoint), "a")
	time.Sleep(2500 * time.Millisecond) // the tokens expire
	ctx := bounds.Context(t)
	tc.Value(r.root.UserChangePassword(ctx, "changed", "new"))(t)
	tc.Value(r.root.UserRevokeRole(ctx, "idle", "z"))(t)
	tc.Value(r.root.UserDelete(ctx, "other"))(t)
	rev := r.put(t, "a")
	for _, watch := range watches {
		tc.Must(t, awaitEvent(ctx, watch, rev))
	}
}

// etcd's gRPC proxy makes all watches as the user who watched first. The others must not fall silent when it is deleted.
func TestRevokedWatchThroughProxy(t *testing.T) {
	parallel(t)
	c := startSplit(t, 1)
	proxy := c.StartGRPCProxy()
	r := enableReaders(t, c)
	first, second := r.watch(t, r.add(t, "first", proxy), "a"), r.add(t, "second", proxy)
	watch := r.watch(t, second, "z")
	r.watch(t, r.add(t, "third", proxy), "z")
	tc.Value(r.root.UserDelete(bounds.Context(t), "third"))(t)
	last := r.put(t, "z")
	tc.Must(t, awaitEvent(bounds.Context(t), watch, last))

	tc.Value(r.root.UserDelete(bounds.Context(t), "first"))(t)
	r.put(t, "a")
	if resp := await(t, "the cancellation", first); !resp.Canceled {
		t.Fatalf("the deleted user got %v", resp.Events)
	}
	if resp := await(t, "the cancellation", watch); resp.CompactRevision != last+1 {
		t.Errorf("the other user got %+v, want to resume at %d", resp, last+1)
	}
}
