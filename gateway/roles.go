package gateway

import (
	"context"

	"google.golang.org/grpc/metadata"

	"braid/gateway/auth"
)

// JoinMetadata is the gRPC metadata that marks a MemberAdd as that of the node which it adds.
const JoinMetadata = "braid-join"

// IsJoin reports whether an incoming MemberAdd has that mark.
func IsJoin(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, JoinMetadata)) > 0
}

// may lets root pass, and the holders of some built-in roles.
func (a asks) may(roles auth.Roles) error { return a.view.Permits(a.info, roles) }

// rootOr returns may as a check.
func rootOr(roles auth.Roles) func(asks) error {
	return func(a asks) error { return a.may(roles) }
}

// SetRolesEnabled enables or disables the built-in roles for a call's sender, and returns a gRPC error.
func (s *Server) SetRolesEnabled(ctx context.Context, enabled bool) error {
	change := s.cfg.Auth.DisableRoles
	if enabled {
		change = s.cfg.Auth.EnableRoles
	}
	rctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	return toStatus(timeUp(change(rctx), rctx, ctx))
}
