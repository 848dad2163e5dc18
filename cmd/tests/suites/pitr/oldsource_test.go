package pitr

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	tc "braid/cmd/tests/testcluster"
)

// oldEtcd reports a version, and fails the test if it is polled.
type oldEtcd struct {
	pb.UnimplementedKVServer
	pb.UnimplementedMaintenanceServer
	pb.UnimplementedAuthServer
	t       *testing.T
	version string
}

func (e *oldEtcd) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{Header: &pb.ResponseHeader{ClusterId: 7, Revision: 1}}, nil
}

func (e *oldEtcd) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{Version: e.version}, nil
}

func (e *oldEtcd) AuthStatus(context.Context, *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	e.t.Errorf("etcd %s was polled", e.version)
	return &pb.AuthStatusResponse{}, nil
}

func serveOldEtcd(t *testing.T, version string) string {
	e, listener, server := &oldEtcd{t: t, version: version}, tc.Value(net.Listen("tcp", "127.0.0.1:0"))(t), grpc.NewServer(grpc.WaitForHandlers(true))
	pb.RegisterKVServer(server, e)
	pb.RegisterMaintenanceServer(server, e)
	pb.RegisterAuthServer(server, e)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return "http://" + listener.Addr().String()
}

func TestOldEtcdIsRefused(t *testing.T) {
	endpoints := serveOldEtcd(t, "3.5.21") + "," + serveOldEtcd(t, "3.5.4")
	const want = "it runs etcd 3.5.4: the source must run etcd 3.5.8 or later"
	t.Run("standby", func(t *testing.T) {
		standby := newBraid(t, 1, "--standby-of="+endpoints).Nodes[0]
		tc.Must(t, standby.Launch())
		bounds.Eventually(t, "the refusal", func(context.Context) error {
			if log := string(tc.Value(os.ReadFile(standby.LogPath()))(t)); !strings.Contains(log, want) {
				return errors.New("the log lacks the refusal:\n" + standby.LogTail())
			}
			return nil
		})
	})
	t.Run("backup", func(t *testing.T) {
		newRepository(t).refuses(want, "backup", "--continuous", "--endpoints="+endpoints)
	})
}
