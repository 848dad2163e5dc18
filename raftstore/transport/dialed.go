package transport

import (
	"context"

	"google.golang.org/grpc/metadata"
	grpcpeer "google.golang.org/grpc/peer"
)

// DialedAddress returns what the caller of Gatekeeper.Respond has dialed: the host and port as its peer URL spells
// them, or the path of a Unix socket. It is empty for a tunnel.
func DialedAddress(ctx context.Context) string {
	caller, ok := grpcpeer.FromContext(ctx)
	authority := metadata.ValueFromIncomingContext(ctx, ":authority")
	switch {
	case !ok || !DialedDirectly(ctx) || len(authority) == 0:
		return ""
	case caller.LocalAddr.Network() == "unix":
		return caller.LocalAddr.String()
	}
	return authority[0]
}
