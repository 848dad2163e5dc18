package auth

import (
	"context"
	"net/netip"
	"strings"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// ClientAddress returns the origin of a call, or "" if it is unknown. It is for diagnostics, not for access control.
func ClientAddress(ctx context.Context) string {
	p, ok := peer.FromContext(ctx)
	if !ok || p.Addr == nil {
		return ""
	}
	if p.Addr.Network() == "pipe" {
		// The JSON gateway appends its client's IP address to whatever the client sent.
		hops := strings.Join(metadata.ValueFromIncomingContext(ctx, "x-forwarded-for"), " ")
		if ip, err := netip.ParseAddr(hops[strings.LastIndex(hops, " ")+1:]); err == nil {
			return ip.String()
		}
	}
	return p.Addr.String()
}

// User returns who sends a call, or "" if this node does not know. Like ClientAddress, it is not for access control.
func (s *Store) User(ctx context.Context) string {
	if name, ok := cleanupUser(ctx); ok {
		return name
	}
	v := s.current()
	info, err := v.named(ctx)
	if err == nil && info == nil {
		info = s.certified(ctx, v)
	}
	if info == nil {
		return ""
	}
	return info.Username
}
