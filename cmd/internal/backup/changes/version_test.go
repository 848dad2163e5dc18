package changes

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
)

// release is a member that reports a version, or is "down", or has "no status".
type release struct {
	pb.UnimplementedMaintenanceServer
	pb.UnimplementedAuthServer
	version atomic.Value
	polls   *atomic.Int64
}

func (r *release) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	switch version := r.version.Load().(string); version {
	case "down":
		return nil, status.Error(codes.Unavailable, "down")
	case "no status":
		return nil, status.Error(codes.Unimplemented, "unknown service")
	default:
		return &pb.StatusResponse{Version: version}, nil
	}
}

func (r *release) AuthStatus(context.Context, *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	if r.version.Load() == "down" {
		return nil, status.Error(codes.Unavailable, "down")
	}
	r.polls.Add(1)
	return &pb.AuthStatusResponse{}, nil
}

func openReleases(t *testing.T, versions ...string) (*Source, []*release) {
	var members []*release
	polls := new(atomic.Int64)
	source, err := Open(Config{Endpoints: versions, Timeout: time.Minute, Dial: func(version string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
		r, listener, server := &release{polls: polls}, bufconn.Listen(1<<16), grpc.NewServer()
		r.version.Store(version)
		members = append(members, r)
		pb.RegisterMaintenanceServer(server, r)
		pb.RegisterAuthServer(server, r)
		pb.RegisterKVServer(server, &fake{})
		go server.Serve(listener)
		t.Cleanup(server.Stop)
		return grpc.NewClient("passthrough:///fake", append(options, grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))...)
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { source.Close() })
	return source, members
}

func TestOldReleasesAreNotPolled(t *testing.T) {
	for versions, supported := range map[string]bool{
		"3.5.8": true, "3.5.10": true, "3.6.0-rc.1": true, "3.10.0": true, "4.0.0": true, "down,3.5.8": true,
		"3.5.7": false, "3.5.0": false, "3.4.37": false, "2.3.8": false, "": false, "devel": false, "no status": false,
		"3.7.0,3.5.4,3.7.0": false, "down,3.7.0,3.5.3": false,
	} {
		source, members := openReleases(t, strings.Split(versions, ",")...)
		_, err := source.AuthState(patient(t))
		refused := errors.Is(err, ErrUnsupported) && strings.Contains(err.Error(), "3.5.8") && members[0].polls.Load() == 0
		if supported && err != nil || !supported && !refused {
			t.Errorf("%q: %v, after %d polls", versions, err, members[0].polls.Load())
		}
	}
}

func TestMemberThatReturnsAsAnOldRelease(t *testing.T) {
	source, members := openReleases(t, "3.6.0")
	for _, step := range []struct {
		version string
		polls   int64
	}{{"3.6.0", 1}, {"down", 1}, {"3.5.4", 1}, {"3.5.8", 2}} {
		members[0].version.Store(step.version)
		if _, err := source.AuthState(patient(t)); members[0].polls.Load() != step.polls {
			t.Fatalf("%s: %v, after %d polls", step.version, err, members[0].polls.Load())
		}
	}
}
