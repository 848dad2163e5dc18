package endpoint

import (
	"context"
	"net"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"braid/gateway/admission"
)

// refusingKV returns its errors in turn, and then a count of the requests that were marked as a tool's.
type refusingKV struct {
	pb.UnimplementedKVServer
	errs chan error
}

func marks(ctx context.Context) int64 {
	return int64(len(metadata.ValueFromIncomingContext(ctx, admission.ToolMetadata)))
}

func (k refusingKV) Range(ctx context.Context, _ *pb.RangeRequest) (*pb.RangeResponse, error) {
	select {
	case err := <-k.errs:
		return nil, err
	default:
		return &pb.RangeResponse{Count: marks(ctx)}, nil
	}
}

func (refusingKV) RangeStream(_ *pb.RangeRequest, s pb.KV_RangeStreamServer) error {
	return s.Send(&pb.RangeStreamResponse{RangeResponse: &pb.RangeResponse{Count: marks(s.Context())}})
}

func TestToolsAreMarkedAndOutlastRefusals(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server, kv := grpc.NewServer(), refusingKV{errs: make(chan error, 4)}
	pb.RegisterKVServer(server, kv)
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	defer func() {
		server.Stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	}()
	e, err := Parse("http://" + l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	conn, err := e.Dial(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	client := pb.NewKVClient(conn)

	kv.errs <- rpctypes.ErrTooManyRequests
	kv.errs <- rpctypes.ErrGRPCRequestTooManyRequests
	kv.errs <- status.Error(codes.ResourceExhausted, "braid: too many large responses; retry later, or page the range with a smaller limit")
	kv.errs <- rpctypes.ErrGRPCNoSpace
	if _, err := client.Range(t.Context(), &pb.RangeRequest{}); rpctypes.Error(err) != rpctypes.ErrNoSpace {
		t.Errorf("after three refusals: %v", err)
	}
	if resp, err := client.Range(t.Context(), &pb.RangeRequest{}); resp.GetCount() != 1 {
		t.Errorf("a request has %d marks: %v", resp.GetCount(), err)
	}
	stream, err := client.RangeStream(t.Context(), &pb.RangeRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if resp, err := stream.Recv(); resp.GetRangeResponse().GetCount() != 1 {
		t.Errorf("a stream has %d marks: %v", resp.GetRangeResponse().GetCount(), err)
	}
}
