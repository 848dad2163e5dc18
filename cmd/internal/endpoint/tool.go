package endpoint

import (
	"context"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"braid/gateway/admission"
)

// A refusal usually comes after seconds of waiting, so the pause only has to keep immediate ones from spinning.
const refusalPause = 250 * time.Millisecond

// toolOptions make a connection's requests those of Braid's own tools (Z9).
var toolOptions = []grpc.DialOption{grpc.WithChainUnaryInterceptor(outlastRefusals), grpc.WithChainStreamInterceptor(markStream)}

func asTool(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, admission.ToolMetadata, "1")
}

func markStream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	return open(asTool(ctx), desc, cc, method, options...)
}

// outlastRefusals repeats a request that has not run until its context ends. The server may be etcd or an older
// release, or behind a proxy that drops the mark, and any server refuses under overload.
func outlastRefusals(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	for {
		err := invoke(asTool(ctx), method, req, reply, cc, options...)
		if !refused(err) || !strings.HasPrefix(method, "/etcdserverpb.") {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(refusalPause):
		}
	}
}

// refused recognizes "too many requests", which only its text tells from other errors with its codes.
func refused(err error) bool {
	s := status.Convert(err)
	return (s.Code() == codes.Unknown || s.Code() == codes.ResourceExhausted) && s.Message() == rpctypes.ErrTooManyRequests.Error()
}
