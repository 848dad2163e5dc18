package gateway

import (
	"context"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

// Guard refuses calls by the state of the whole cluster, whoever makes them, as a standby does.
type Guard interface {
	// Admit returns a gRPC error to refuse a call, and may wait. req is nil for streams. For the status page,
	// method is "/status/".
	Admit(ctx context.Context, method string, req any) error
	// Watches returns a context whose end ends the watches, snapshots and exports that are open, with its cause. It is
	// called before Admit.
	Watches() context.Context
	// CheckServing returns the gRPC error that every read gets, or nil. It does not block. An error fails /health, but not
	// /readyz: rolling updates wait for that, and must be able to replace the flags that cause the refusal.
	CheckServing() error
}

// sendsData reports whether a stream goes on sending keys after it was admitted.
func (s *Server) sendsData(info *grpc.StreamServerInfo) bool {
	name := info.FullMethod
	return name == pb.Watch_Watch_FullMethodName || name == pb.Maintenance_Snapshot_FullMethodName || !info.IsClientStream && s.isRootOnly(name)
}

// admitPage passes a request for the status page on, unless the guard refuses it.
func (s *Server) admitPage(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := s.cfg.Guard.Admit(r.Context(), "/status/", r); err != nil {
			http.Error(w, status.Convert(err).Message(), http.StatusServiceUnavailable)
			return
		}
		next(w, r)
	}
}

// readmit asks the guard again after a read, which may have waited until the store had a revision that the guard hides.
// A guard that has admitted a write admits everything.
func (c *call) readmit(ctx context.Context) error {
	if c.name == pb.KV_Range_FullMethodName || c.name == pb.KV_Txn_FullMethodName {
		return c.s.cfg.Guard.Admit(ctx, c.name, c.req)
	}
	return nil
}

// guard ties a stream that sends data to Guard.Watches, and returns the function that unties it.
func (c *streamCall) guard(g Guard, sendsData bool) (release func()) {
	if !sendsData {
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
