package gateway

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"braid/gateway/auth"
)

const (
	userMetadata     = "braid-user-bin"
	passwordMetadata = "braid-password-bin"
)

// WithPassword adds a user's credentials to outgoing calls of Config.PasswordMethods.
func WithPassword(ctx context.Context, user, password string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, userMetadata, user, passwordMetadata, password)
}

// streamConfirmTimeout lets a long operation, such as a backup, outlast elections and restarts from its start.
const streamConfirmTimeout = time.Minute

// checkRoot authorizes a call of a service added by Config.Register.
func (s *Server) checkRoot(ctx context.Context, method string, stream bool) error {
	user, password := metadata.ValueFromIncomingContext(ctx, userMetadata), metadata.ValueFromIncomingContext(ctx, passwordMetadata)
	switch {
	case slices.Contains(s.cfg.PasswordMethods, method):
		if len(user) == 1 && len(password) == 1 {
			return s.cfg.Auth.CheckRolePassword(ctx, user[0], password[0], s.cfg.RoleMethods[method])
		}
	case !slices.Contains(s.cfg.LocalMethods, method):
		timeout := s.cfg.RequestTimeout
		if stream {
			timeout = max(timeout, streamConfirmTimeout)
		}
		if err := s.confirm(ctx, timeout); errors.Is(err, rpctypes.ErrGRPCTimeout) {
			return status.Errorf(codes.Unavailable, "the cluster did not respond for %v; this request needs a quorum", timeout)
		} else if err != nil {
			return err
		}
	}
	if slices.Contains(s.cfg.PrefixMethods, method) {
		return s.check(ctx, asks.known)
	}
	return s.check(ctx, rootOr(s.cfg.RoleMethods[method]))
}

// serveStatusPage restricts the page to root and the monitor role, and to its own origin whatever --cors says.
func (s *Server) serveStatusPage(w http.ResponseWriter, r *http.Request) {
	w.Header().Del("Access-Control-Allow-Origin")
	if err := s.hostNames.admit(r, s.cfg.Auth); err != nil {
		http.Error(w, err.Error(), http.StatusMisdirectedRequest)
		return
	}
	if !s.gate.open.Load() {
		if err := s.cfg.Starting(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
	}
	if slices.Contains(s.cfg.ConfirmedPages, r.URL.Path) {
		if err := s.confirm(r.Context(), s.cfg.RequestTimeout); err != nil {
			http.Error(w, "this request needs a quorum: "+status.Convert(toStatus(err)).Message(), http.StatusServiceUnavailable)
			return
		}
	}
	if err := s.checkHTTPUser(r, auth.Monitor, true); err != nil {
		refuseStatusPage(w, err)
		return
	}
	s.cfg.StatusPage.ServeHTTP(w, r)
}

// refuseStatusPage asks for credentials, unless the node was too busy to check them: a browser would then discard
// a correct password.
func refuseStatusPage(w http.ResponseWriter, err error) {
	message := status.Convert(toStatus(err)).Message()
	if errors.Is(err, rpctypes.ErrTooManyRequests) {
		http.Error(w, "failed to check the password: "+message, http.StatusTooManyRequests)
		return
	}
	// Also for a user who lacks the role: after a 403, a browser would never prompt again.
	w.Header().Set("WWW-Authenticate", `Basic realm="Braid", charset="UTF-8"`)
	http.Error(w, "the status page requires the role braid-monitor or the root role: "+message, http.StatusUnauthorized)
}

// isRootOr decides whether a page that anyone may read shows more, such as parts of keys. It uses only local state.
// While authentication is off, every client but a web page can read all keys anyway.
func (s *Server) isRootOr(r *http.Request, roles auth.Roles) bool {
	if !s.gate.open.Load() || s.cfg.Guard.CheckServing() != nil {
		return false // the users may not be known yet
	}
	return s.hostNames.admit(r, s.cfg.Auth) == nil && s.checkHTTPUser(r, roles, false) == nil
}

// checkHTTPUser accepts a password, a token or a client certificate of root or of some roles. Passwords are always
// audited, and the rest if the page requires a user.
func (s *Server) checkHTTPUser(r *http.Request, roles auth.Roles, required bool) error {
	addr, _ := netip.ParseAddrPort(r.RemoteAddr) // only logged; a Unix socket has none
	client := &peer.Peer{Addr: net.TCPAddrFromAddrPort(addr)}
	if r.TLS != nil {
		client.AuthInfo = credentials.TLSInfo{State: *r.TLS}
	}
	ctx, page := peer.NewContext(r.Context(), client), r.Pattern
	if user, password, ok := r.BasicAuth(); ok {
		err := s.cfg.Auth.CheckRolePassword(ctx, user, password, roles)
		s.audit(ctx, user, page, nil, nil, err)
		return err
	}
	md := metadata.MD{}
	if token := r.Header.Get("Authorization"); token != "" {
		md.Set(rpctypes.TokenFieldNameGRPC, token)
	}
	ctx = metadata.NewIncomingContext(ctx, md)
	err := s.check(ctx, rootOr(roles))
	if required {
		s.audit(ctx, "", page, nil, nil, err)
	}
	return err
}
