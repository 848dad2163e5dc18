package trust

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"sync"
	"time"
	"weak"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"
)

// recheckEvery is how often open connections are compared with the files.
const recheckEvery = time.Second

var errCARemoved = errors.New("its CA was removed from the CA file")

// session is a connection whose other end showed a certificate. Only its TLS configuration refers to it, so it is
// collected with the connection.
type session struct {
	conn      net.Conn
	presented []*x509.Certificate
	verified  [][]*x509.Certificate
	// The contents of the files that the certificates have last passed.
	cas     *authorities
	revoked *revocations
	closed  bool
}

// sessions closes the connections whose certificates lose their trust after the handshake. Otherwise a watch or a peer
// would keep its access for as long as it liked. It has a timer only while there are connections.
type sessions struct {
	cas   *reloader[authorities]
	lists *reloader[revocations]
	// closeUntrusted makes a removed CA close connections, as a revocation does.
	closeUntrusted bool
	log            *zap.Logger
	lastCAs        *authorities // that recheck saw

	mu   sync.Mutex
	open []weak.Pointer[session]
}

func (f *Files) sessions(info transport.TLSInfo) *sessions {
	return &sessions{cas: f.authorities(info.TrustedCAFile), lists: f.revocations(info.CRLFile), log: f.log}
}

// admit refuses a revoked certificate, and otherwise keeps checking the connection.
func (s *sessions) admit(c *session, state tls.ConnectionState, revoked *revocations) error {
	c.presented, c.verified, c.revoked = state.PeerCertificates, state.VerifiedChains, revoked
	if err := revoked.check(c.presented, c.verified, c.cas); err != nil {
		return err
	}
	if s.lists == nil && !s.closeUntrusted {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.open) == 0 {
		time.AfterFunc(recheckEvery, s.recheck)
	}
	s.open = append(s.open, weak.Make(c))
	return nil
}

// recheck holds no lock while it verifies signatures, so handshakes go on. Only one call runs at a time.
func (s *sessions) recheck() {
	s.mu.Lock()
	open := slices.Clone(s.open) // first, so that no session has passed newer files than these
	s.mu.Unlock()
	cas, revoked := s.cas.current(), s.lists.current()
	settled := cas == s.lastCAs // a file that is being written in place may lack a CA for a moment
	s.lastCAs = cas
	for _, p := range open {
		c := p.Value()
		if c == nil {
			continue
		}
		if err := s.verify(c, cas, settled, revoked); err != nil {
			s.log.Warn("closing a connection whose certificate is no longer trusted", zap.Stringer("remote-addr", c.conn.RemoteAddr()), zap.Error(err))
			c.closed = true
			_ = c.conn.Close() // its owner may have closed it already
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open = slices.DeleteFunc(s.open, func(p weak.Pointer[session]) bool {
		c := p.Value()
		return c == nil || c.closed
	})
	if len(s.open) > 0 {
		time.AfterFunc(recheckEvery, s.recheck)
	}
}

// verify checks a session against the files that have changed.
func (s *sessions) verify(c *session, cas *authorities, settled bool, revoked *revocations) error {
	if s.closeUntrusted && settled && cas != c.cas {
		c.cas = cas
		if !Trusts(cas.list, c.presented) {
			return errCARemoved
		}
	}
	if revoked != c.revoked {
		c.revoked = revoked
		return revoked.check(c.presented, c.verified, cas)
	}
	return nil
}

// Trusts reports whether signatures lead from a chain's first certificate to one of the CAs. Unlike a handshake, it
// ignores expiry, names and usages. The chain must not be empty.
func Trusts(cas, chain []*x509.Certificate) bool {
	reached := []*x509.Certificate{chain[0]}
	for i := 0; i < len(reached); i++ {
		cert := reached[i]
		if slices.ContainsFunc(cas, func(ca *x509.Certificate) bool { return ca.Equal(cert) || issued(ca, cert) }) {
			return true
		}
		for _, next := range chain {
			if next.IsCA && !slices.Contains(reached, next) && issued(next, cert) {
				reached = append(reached, next)
			}
		}
	}
	return false
}
