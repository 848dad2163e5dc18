package verifyclient

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/corruption/integrity/integritypb"
)

// hangingNode reports the first of its regions that a request covers, and then sends nothing unless that was the last.
type hangingNode struct {
	integritypb.UnimplementedIntegrityServer
	regions []*integritypb.RegionResult
}

func (n hangingNode) Verify(req *integritypb.VerifyRequest, stream grpc.ServerStreamingServer[integritypb.VerifyResponse]) error {
	for i, r := range n.regions {
		if string(r.EndKey) > string(req.StartKey) {
			err := stream.Send(&integritypb.VerifyResponse{Region: r})
			if err != nil || i == len(n.regions)-1 {
				return err
			}
			break
		}
	}
	<-stream.Context().Done()
	return stream.Context().Err()
}

func dial(t *testing.T, regions ...*integritypb.RegionResult) *grpc.ClientConn {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	integritypb.RegisterIntegrityServer(server, hangingNode{regions: regions})
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

func TestInterruptedReportNamesTheRestAndContinues(t *testing.T) {
	conn := dial(t,
		&integritypb.RegionResult{Id: 2, EndKey: []byte("p/m"), Result: integritypb.RegionResult_MATCH},
		&integritypb.RegionResult{Id: 3, StartKey: []byte("p/m"), EndKey: []byte("q"), Result: integritypb.RegionResult_DIFFERENT})
	report := NewReport([]byte("p/"))
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	err := report.Continue(ctx, conn, Options{Silence: time.Hour, Progress: func(int64, int64) { interrupt() }})
	if status.Code(err) != codes.Canceled || !strings.Contains(report.Text(), `NOT REACHED ["p/m","p0")`) {
		t.Fatalf("after an interruption: %v\n%s", err, report.Text())
	}
	err = report.Continue(t.Context(), conn, Options{Silence: time.Hour, Progress: func(int64, int64) {}})
	if err != nil || report.Rest != nil || report.Matching != 1 || report.Different != 1 {
		t.Fatalf("after continuing: %v\n%s", err, report.Text())
	}
}

func TestSilentNodeCountsAsUnavailable(t *testing.T) {
	report := NewReport(nil)
	err := report.Continue(t.Context(), dial(t), Options{Silence: time.Millisecond, Progress: func(int64, int64) {}})
	if status.Code(err) != codes.Unavailable || report.Rest == nil {
		t.Fatalf("%v\n%s", err, report.Text())
	}
}
