package standby

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	tc "braid/cmd/tests/testcluster"
)

// startFilter forwards to the source all calls but those that refuses selects by their method, and returns its URL.
func startFilter(t *testing.T, source *cluster, refuses func(method string) bool) string {
	conn := tc.Conn(t, source.Nodes[0].Endpoint())
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, in grpc.ServerStream) error {
		method, _ := grpc.MethodFromServerStream(in)
		if refuses(method) {
			return status.Error(codes.Unavailable, "not forwarded")
		}
		out, err := conn.NewStream(in.Context(), &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method)
		if err != nil {
			return err
		}
		go func() {
			// An empty message keeps all fields as unknown ones.
			for m := new(emptypb.Empty); in.RecvMsg(m) == nil && out.SendMsg(m) == nil; m = new(emptypb.Empty) {
			}
			_ = out.CloseSend() // never fails
		}()
		for {
			m := new(emptypb.Empty)
			if err := out.RecvMsg(m); errors.Is(err, io.EOF) {
				return nil
			} else if err != nil {
				return err
			}
			if err := in.SendMsg(m); err != nil {
				return err
			}
		}
	}))
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	tc.Must(t, err)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return "http://" + listener.Addr().String()
}

// TestDeletedUserReadsNoLaterRevision puts a secret right after the deletion of a user who watches it on the standby.
func TestDeletedUserReadsNoLaterRevision(t *testing.T) {
	forSources(t, []program{braid}, func(t *testing.T, p program) {
		source := startSource(t, p, 1)
		source.enableAuth()
		ctx, admin := bounds.Context(t), source.KV()
		tc.Must(t, tc.ErrOf(admin.RoleAdd(ctx, "reader")))
		tc.Must(t, tc.ErrOf(admin.RoleGrantPermission(ctx, "reader", "a", "", clientv3.PermissionType(clientv3.PermRead))))
		tc.Must(t, tc.ErrOf(admin.UserAdd(ctx, "guest", "pw")))
		tc.Must(t, tc.ErrOf(admin.UserGrantRole(ctx, "guest", "reader")))
		source.put("a", "")
		s := startStandby(source, 1)
		s.catchUp()
		conn := tc.Conn(t, s.Nodes[0].Endpoint())
		login := tc.Value(pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: "guest", Password: "pw"}))(t)
		guest := metadata.AppendToOutgoingContext(ctx, "token", login.Token)
		watch := tc.Value(pb.NewWatchClient(conn).Watch(guest))(t)
		tc.Must(t, watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: readA.Key}}}))
		tc.Value(watch.Recv())(t)
		source.put("a", "public")
		if resp := tc.Value(watch.Recv())(t); len(resp.Events) != 1 {
			t.Fatalf("before the deletion, the watch got %v", resp)
		}

		tc.Must(t, tc.ErrOf(admin.UserDelete(ctx, "guest")))
		source.put("a", "secret")
		resp, err := watch.Recv()
		if len(resp.GetEvents()) > 0 {
			t.Errorf("the watch got %v, %v", resp, err)
		}
		bounds.Eventually(t, "the refusal", func(context.Context) error {
			got, err := pb.NewKVClient(conn).Range(guest, readA)
			if strings.Contains(got.String(), "secret") {
				t.Fatalf("a read returned %v", got)
			}
			if err == nil {
				return errors.New("the user still reads")
			}
			return nil
		})
		s.catchUp()
	})
}

// TestUnconfirmedRevisions loses the source after it has sent revisions, and before it has confirmed its users.
func TestUnconfirmedRevisions(t *testing.T) {
	inShort(t)
	source := startSource(t, braid, 1)
	var silent atomic.Bool
	link := startFilter(t, source, func(method string) bool { return silent.Load() && method == pb.Auth_AuthStatus_FullMethodName })
	source.put("a", "confirmed")
	s := startStandby(source, 1, "--standby-of="+link)
	s.catchUp()
	silent.Store(true)
	source.put("a", "held")
	s.awaitProblem("users")
	last := source.put("a", "spooled")
	// The status may show a revision just before its event arrives, so the test does not depend on these.
	for range 2 {
		rev := source.put("b", "")
		s.await("the source's revision", func(r report) bool { return r.SourceRevision >= rev })
	}
	source.KillNodes(source.Nodes...)
	if got := s.get("a", clientv3.WithSerializable()); string(got.Kvs[0].Value) != "confirmed" {
		t.Errorf("the standby serves %v", got.Kvs)
	}
	s.promote("--force").Succeeds("revisions through")
	if got := s.get("a"); got.Kvs[0].ModRevision != last {
		t.Errorf("the promoted standby has %v, want revision %d", got.Kvs, last)
	}
}
