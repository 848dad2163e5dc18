package endpoint

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"
)

// ConnectTimeout makes calls fail as Unavailable if connecting takes longer. A node that hangs, or waits for its
// first quorum, accepts TCP connections but completes no handshake.
type ConnectTimeout time.Duration

// Options returns the options for Dial.
func (t ConnectTimeout) Options() []grpc.DialOption {
	if t <= 0 {
		return nil
	}
	return []grpc.DialOption{grpc.WithUnaryInterceptor(t.unary), grpc.WithStreamInterceptor(t.stream)}
}

func (t ConnectTimeout) unary(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if err := t.await(ctx, conn); err != nil {
		return err
	}
	return invoke(ctx, method, req, resp, conn, opts...)
}

func (t ConnectTimeout) stream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	if err := t.await(ctx, conn); err != nil {
		return nil, err
	}
	return open(ctx, desc, conn, method, opts...)
}

// await leaves it to the call to report a failed connection or an ended context.
func (t ConnectTimeout) await(ctx context.Context, conn *grpc.ClientConn) error {
	if HandshakePending(ctx, conn, time.Duration(t)) && ctx.Err() == nil {
		return status.Errorf(codes.Unavailable, "no connection within %v", time.Duration(t).Round(time.Millisecond))
	}
	return nil
}

// HandshakePending connects, and reports whether the attempt has neither succeeded nor failed after wait.
func HandshakePending(ctx context.Context, conn *grpc.ClientConn, wait time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	conn.Connect()
	return !conn.WaitForStateChange(ctx, connectivity.Idle) || !conn.WaitForStateChange(ctx, connectivity.Connecting)
}
