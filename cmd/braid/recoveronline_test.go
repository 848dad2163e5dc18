package main

import (
	"context"
	"net"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"braid/cmd/internal/recovery/online/onlinepb"
	"braid/cmd/internal/rpc/adminpb"
)

// lossy has one region that would lose writes, until a request commits. It refuses every login.
type lossy struct {
	onlinepb.UnimplementedRecoveryServer
	pb.UnimplementedAuthServer
}

func (lossy) Step(_ context.Context, req *onlinepb.StepRequest) (*onlinepb.StepResponse, error) {
	if req.Commit {
		return &onlinepb.StepResponse{}, nil
	}
	return &onlinepb.StepResponse{Regions: []*onlinepb.Region{{Id: 5, Source: onlinepb.Source_SOURCE_NONE}}}, nil
}

func (lossy) Authenticate(_ context.Context, req *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	if req.Password == "wrong" {
		return nil, rpctypes.ErrGRPCAuthFailed
	}
	return nil, rpctypes.ErrGRPCNoLeader
}

func TestOnlineRecoveryFlags(t *testing.T) {
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer()
	adminpb.RegisterAdminServer(s, &two{})
	onlinepb.RegisterRecoveryServer(s, lossy{})
	pb.RegisterAuthServer(s, lossy{})
	go s.Serve(lis)
	defer s.Stop()
	for _, tc := range []struct {
		flags  string
		status int
		ending string
	}{
		{"--dry-run", exitOK, "This recovery needs --accept-loss.\nDry run: nothing was changed."},
		{"--yes", exitError, "repeat the command with --accept-loss; nothing was changed"},
		{"--yes --accept-loss=4", exitError, "those ids added to --accept-loss; nothing was changed"},
		{"--yes --accept-loss=5", exitOK, "braid store list shows the progress."},
		{"--user=root:wrong", exitError, lis.Addr().String() + ": " + rpctypes.ErrAuthFailed.Error()},
		{"--user=root:right", exitError, "recover offline, with --data-dir"},
	} {
		var out strings.Builder
		args := append([]string{"recover", "--lost=", "--command-timeout=1m", "--endpoints=" + lis.Addr().String()}, strings.Fields(tc.flags)...)
		if status := runCommand(args, &out, &out); status != tc.status || !strings.HasSuffix(out.String(), tc.ending+"\n") {
			t.Errorf("%s: status %d:\n%s", tc.flags, status, &out)
		}
	}
}
