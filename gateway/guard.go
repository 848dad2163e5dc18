package gateway

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Guard refuses calls by the state of the whole cluster, whoever makes them. A standby has one.
type Guard interface {
	// Admit returns a gRPC error to refuse a call, and may wait. req is nil for streams.
	Admit(ctx context.Context, method string, req any) error
	// Watches returns a context whose end ends the watch streams that are open, with its cause. It is called before Admit.
	Watches() context.Context
}

// guard ties a watch stream to Guard.Watches, and returns the function that unties it.
func (c *streamCall) guard(g Guard, method string) (release func()) {
	if g == nil || method != pb.Watch_Watch_FullMethodName {
		return func() {}
	}
	c.ends = g.Watches()
	ctx, cancel := context.WithCancel(c.ctx)
	stop := context.AfterFunc(c.ends, cancel)
	c.ctx = ctx
	return func() { stop(); cancel() }
}

// ended returns the guard's reason for ending the stream, or nil.
func (c *streamCall) ended() error {
	if c.ends == nil || c.ends.Err() == nil {
		return nil
	}
	return context.Cause(c.ends)
}
