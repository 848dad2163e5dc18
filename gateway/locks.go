package gateway

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"braid/gateway/auth"
	"braid/gateway/internal/locks"
)

// usesLocks says whether a method is served through the client of registerLocks.
func usesLocks(method string) bool {
	return strings.HasPrefix(method, "/v3lockpb.") || strings.HasPrefix(method, "/v3electionpb.")
}

// asSender passes on whose a request is, in the name of which others are made. It must be done before the client sees
// the context: requests share a watch stream, and with it the permissions of who opened it, when their outgoing metadata
// are equal there.
func (s *Server) asSender(ctx context.Context) context.Context {
	return s.cfg.Auth.Forward(ctx)
}

// forwarderConn is the server's end of the connection that carries the calls of asSender.
type forwarderConn struct{ net.Conn }

func (forwarderConn) RemoteAddr() net.Addr { return auth.ForwarderAddr{} }

func (s *Server) dialAsForwarder(context.Context, string) (net.Conn, error) {
	client, server := net.Pipe()
	if !s.grpcConns.deliver(forwarderConn{server}) {
		return nil, errors.Join(net.ErrClosed, client.Close(), server.Close())
	}
	return client, nil
}

// registerLocks adds the Lock and Election services. Their client's connection is a pipe to the gRPC server of this
// process, so what they do passes the limits and checks of every client.
func (s *Server) registerLocks(to grpc.ServiceRegistrar) error {
	c, err := clientv3.New(clientv3.Config{
		Endpoints:   []string{"gateway"},
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(s.dialAsForwarder)},
		Logger:      zap.NewNop(), // what goes wrong is told to whoever asked

		MaxUnaryRetries:    1, // attempts: whoever asked may ask again
		MaxCallSendMsgSize: math.MaxInt32, MaxCallRecvMsgSize: math.MaxInt32,
	})
	if err != nil {
		return fmt.Errorf("gateway: client of the lock service: %w", err)
	}
	cfg := locks.Config{KV: c, Lease: c, Watcher: c, Logger: s.cfg.Logger, ForCleanup: s.cfg.Auth.ForwardCleanup, CheckLease: s.refuseRetired}
	s.locks = &lockServices{locks.New(cfg), c}
	v3lockpb.RegisterLockServer(to, s.locks)
	v3electionpb.RegisterElectionServer(to, s.locks)
	return nil
}

// lockServices are the Lock and Election services and their client.
type lockServices struct {
	*locks.Service
	client *clientv3.Client
}

// stop needs the gRPC server to be running, because waiting calls delete their keys through it.
func (l *lockServices) stop(ctx context.Context) {
	l.Stop(ctx)
	_ = l.client.Close() // it reports its own cancellation
}
