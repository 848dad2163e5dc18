package main

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"braid/cmd/internal/rpc/adminpb"
)

// abandoning accepts the first transfer of PD's leadership without carrying it out.
type abandoning struct {
	two
	requests atomic.Int32
}

func (b *abandoning) TransferPD(ctx context.Context, req *adminpb.TransferPDRequest) (*adminpb.TransferPDResponse, error) {
	if b.requests.Add(1) == 1 {
		return &adminpb.TransferPDResponse{}, nil
	}
	return b.two.TransferPD(ctx, req)
}

func TestAbandonedPDTransferIsRepeated(t *testing.T) {
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer()
	adminpb.RegisterAdminServer(s, &abandoning{two: two{pdLeader: 0xa1}})
	go s.Serve(lis)
	defer s.Stop()
	var out strings.Builder
	if status := runCommand([]string{"pd", "transfer", "n2", "--command-timeout=1m", "--endpoints=" + lis.Addr().String()}, &out, &out); status != 0 {
		t.Fatalf("status %d: %s", status, &out)
	}
}
