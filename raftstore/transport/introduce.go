package transport

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	grpcpeer "google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"braid/internal/raftid"
)

// A Gatekeeper exchanges one request and response with a peer before each stream's handshake. The caller need
// not be a known peer yet, so a store can learn of new members from those members (N5).
//
// Its methods are called concurrently and may block.
type Gatekeeper interface {
	// Introduce runs on the dialing store. It calls send once. An error prevents the stream.
	Introduce(to raftid.StoreID, send func(request []byte) (response []byte, err error)) error
	// Respond runs on the accepting store.
	Respond(ctx context.Context, request []byte) ([]byte, error)
}

// A Responder is Gatekeeper.Respond.
type Responder func(ctx context.Context, request []byte) ([]byte, error)

// ErrWrongPeer means that a peer's address leads to another node, as while DNS lags. That node's response says nothing
// about this store, so it is not reported to Config.Refused. Gatekeeper.Introduce may wrap it.
var ErrWrongPeer = errors.New("another node responds at the peer's address")

// introducedKey marks streams that follow an introduction.
const introducedKey = "braid-introduced"

func introduced(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, introducedKey)) > 0
}

type directKey struct{}

// DialedDirectly reports whether the caller of Gatekeeper.Respond has dialed this store's address, and did not use a tunnel.
func DialedDirectly(ctx context.Context) bool { return ctx.Value(directKey{}) != nil }

// markDirect relies on tunnels ending in a net.Pipe.
func markDirect(ctx context.Context) context.Context {
	caller, ok := grpcpeer.FromContext(ctx)
	if !ok || caller.LocalAddr.Network() == "pipe" {
		return ctx
	}
	return context.WithValue(ctx, directKey{}, true)
}

// Introduce sends a request to the Gatekeeper at a peer URL. It is for stores that do not know their id yet, and
// needs only cfg.TLS or cfg.Credentials, and cfg.LocalAddr.
func Introduce(ctx context.Context, cfg Config, url string, request []byte) ([]byte, error) {
	a, err := cfg.address(url)
	if err != nil {
		return nil, fmt.Errorf("transport: peer URL %q: %w", url, err)
	}
	cfg.BackoffMin, cfg.BackoffMax = cfg.connectTimeout(), cfg.connectTimeout()
	conn, err := cfg.dial(a, nil)
	if err != nil {
		return nil, err
	}
	response, err := sendIntroduction(ctx, conn, request)
	return response, errors.Join(err, conn.Close())
}

func sendIntroduction(ctx context.Context, conn *grpc.ClientConn, request []byte) (response []byte, err error) {
	err = conn.Invoke(ctx, methodIntroduce, request, &response)
	if status.Code(err) == codes.Unimplemented {
		err = fmt.Errorf("the peer %w", ErrOldRelease)
	}
	return response, explainProtocol(err)
}

// introduce returns the context for the stream that follows.
func (p *peer) introduce(ctx context.Context, conn *grpc.ClientConn) (context.Context, error) {
	g := p.t.cfg.Gatekeeper
	if g == nil {
		return ctx, nil
	}
	err := g.Introduce(p.id, func(request []byte) ([]byte, error) { return sendIntroduction(ctx, conn, request) })
	return metadata.AppendToOutgoingContext(ctx, introducedKey, "1"), err
}

// RegisterIntroductions makes a server with ServerOptions serve only introductions, for a store that has no transport yet.
func RegisterIntroductions(s grpc.ServiceRegistrar, respond Responder) {
	s.RegisterService(&grpc.ServiceDesc{ServiceName: serviceName, Streams: []grpc.StreamDesc{introductions(respond)}}, nil)
}

func introductions(respond Responder) grpc.StreamDesc {
	return grpc.StreamDesc{StreamName: "Introduce", Handler: func(_ any, s grpc.ServerStream) error {
		var request []byte
		if err := s.RecvMsg(&request); err != nil {
			return err
		}
		response, err := respond(markDirect(s.Context()), request)
		if err != nil {
			return status.Error(codes.Unavailable, err.Error())
		}
		return s.SendMsg(response)
	}}
}

// respond is the Responder of a transport.
func (t *Transport) respond(ctx context.Context, request []byte) ([]byte, error) {
	if t.cfg.Gatekeeper == nil {
		return nil, errors.New("the node takes no introductions")
	}
	if !t.enter() {
		return nil, errors.New("the node is starting or stopping")
	}
	defer t.leave()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(t.ctx, cancel)()
	return t.cfg.Gatekeeper.Respond(ctx, request)
}
