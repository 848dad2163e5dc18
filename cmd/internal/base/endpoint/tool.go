package endpoint

import (
	"context"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"braid/gateway/admission"
	"braid/internal/backoff"
)

// A refusal usually comes after seconds of waiting, so the pause only has to keep immediate ones from spinning.
const refusalPause = 250 * time.Millisecond

// responsesBusy begins a node's refusal for lack of memory.
const responsesBusy = "braid: too many large responses"

// toolOptions make a connection's requests those of Braid's own tools (Z9).
var toolOptions = []grpc.DialOption{grpc.WithChainUnaryInterceptor(markAndRepeat), grpc.WithChainStreamInterceptor(markStream)}

func asTool(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, admission.ToolMetadata, "1")
}

func markStream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	return open(asTool(ctx), desc, cc, method, options...)
}

func markAndRepeat(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	send := func() error { return invoke(asTool(ctx), method, req, reply, cc, options...) }
	if !strings.HasPrefix(method, "/etcdserverpb.") {
		return send()
	}
	if method == pb.KV_Range_FullMethodName {
		return OutlastRefusals(ctx, send)
	}
	// A write's response may find no memory after the write has taken effect.
	return repeatWhile(ctx, send, tooManyRequests)
}

// OutlastRefusals repeats a read for as long as the server refuses it, until the context ends. The server may be
// etcd or an older release, or behind a proxy that drops the mark, and any server refuses under overload. Connections
// do this for unary requests. A stream's reader must, because only it knows where to continue.
func OutlastRefusals(ctx context.Context, read func() error) error {
	return repeatWhile(ctx, read, Refused)
}

func repeatWhile(ctx context.Context, attempt func() error, refused func(error) bool) error {
	for {
		err := attempt()
		if !refused(err) {
			return err
		}
		if backoff.Sleep(ctx, refusalPause) != nil {
			return err
		}
	}
}

// Refused reports whether a server was too busy for a read. Only the text tells that
// from other errors with the same codes.
func Refused(err error) bool {
	s := status.Convert(err)
	if s.Code() != codes.Unknown && s.Code() != codes.ResourceExhausted {
		return false
	}
	return s.Message() == rpctypes.ErrTooManyRequests.Error() || strings.HasPrefix(s.Message(), responsesBusy)
}

func tooManyRequests(err error) bool {
	return Refused(err) && status.Convert(err).Message() == rpctypes.ErrTooManyRequests.Error()
}
