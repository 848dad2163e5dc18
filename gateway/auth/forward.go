package auth

import (
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

const (
	// certUserMetadata carries the common name of a forwarded client's certificate.
	certUserMetadata = "braid-certificate-user-bin"
	// cleanupUserMetadata marks a call of ForwardCleanup, and names the user for whom it is made.
	cleanupUserMetadata = "braid-cleanup-user-bin"
	// rootUser exists and has the root role whenever authentication is enabled.
	rootUser = "root"
)

// ForwarderAddr is the remote address of an in-process connection whose calls are prepared by Forward. Only such a
// connection may name a user without proof, so it must never carry metadata that a client chose.
type ForwarderAddr struct{}

// Network implements net.Addr.
func (ForwarderAddr) Network() string { return "forwarder" }
func (ForwarderAddr) String() string  { return "pipe" }

// Forward returns a context for calls that the server makes to itself on behalf of the sender of a request.
func (s *Store) Forward(ctx context.Context) context.Context {
	for _, name := range [...]string{rpctypes.TokenFieldNameGRPC, rpctypes.TokenFieldNameSwagger} {
		for _, v := range metadata.ValueFromIncomingContext(ctx, name) {
			ctx = metadata.AppendToOutgoingContext(ctx, name, v)
		}
	}
	if info := s.certified(ctx, s.current()); info != nil {
		ctx = metadata.AppendToOutgoingContext(ctx, certUserMetadata, info.Username)
	}
	return ctx
}

// ForwardCleanup is Forward for calls that only undo what the server has written for the sender. They are permitted
// like root's, because the sender's token or permission may be gone by then. User still names the sender.
func (s *Store) ForwardCleanup(ctx context.Context) context.Context {
	return metadata.NewOutgoingContext(ctx, metadata.Pairs(cleanupUserMetadata, s.User(ctx)))
}

// cleanupUser returns the user for whom a call of ForwardCleanup is made. ok is false for any other call.
func cleanupUser(ctx context.Context) (name string, ok bool) {
	if p, ok := peer.FromContext(ctx); !ok || p.Addr != (ForwarderAddr{}) {
		return "", false
	}
	names := metadata.ValueFromIncomingContext(ctx, cleanupUserMetadata)
	if len(names) != 1 {
		return "", false
	}
	return names[0], true
}

// certified returns the user that a client's certificate names, or nil.
func (s *Store) certified(ctx context.Context, v *View) *etcdauth.AuthInfo {
	p, ok := peer.FromContext(ctx)
	if !ok || !s.cfg.ClientCert {
		return nil
	}
	if _, ok := p.AuthInfo.(credentials.TLSInfo); ok { // etcd's store assumes it
		return v.AuthInfoFromTLS(ctx)
	}
	if names := metadata.ValueFromIncomingContext(ctx, certUserMetadata); len(names) == 1 && p.Addr == (ForwarderAddr{}) {
		return &etcdauth.AuthInfo{Username: names[0], Revision: v.Revision()}
	}
	return nil
}
