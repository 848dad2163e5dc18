package trust

import (
	"crypto/x509"
	"net"
	"slices"
	"sync"
	"time"
	"weak"

	"go.uber.org/zap"
)

// recheckEvery is how often open connections are compared with the revocation list.
const recheckEvery = time.Second

// session is a connection that was admitted with a certificate. Only its TLS configuration refers to it, so it is
// collected with the connection.
type session struct {
	conn  net.Conn
	chain []*x509.Certificate
	// checked is the content of the file that the chain has last passed.
	checked *revocations
}

// sessions closes the connections whose certificates are revoked after their handshakes. Otherwise a watch or a peer
// would keep its access for as long as it liked. It has a timer only while there are connections.
type sessions struct {
	file *crlFile
	log  *zap.Logger

	mu   sync.Mutex
	open []weak.Pointer[session]
}

// admit checks a handshake's chain. It refuses every chain while the file is unreadable, because the change that
// damaged the file may have revoked any of them.
func (s *sessions) admit(c *session, chain []*x509.Certificate) error {
	if len(chain) == 0 {
		return nil
	}
	revoked, err := s.file.read()
	if err == nil {
		err = revoked.check(chain)
	}
	if err != nil {
		return err
	}
	c.chain, c.checked = chain, revoked
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.open) == 0 {
		time.AfterFunc(recheckEvery, s.recheck)
	}
	s.open = append(s.open, weak.Make(c))
	return nil
}

func (s *sessions) recheck() {
	revoked, unreadable := s.file.read() // which closes nothing; handshakes report it
	var ended []net.Conn
	s.mu.Lock()
	s.open = slices.DeleteFunc(s.open, func(p weak.Pointer[session]) bool {
		c := p.Value()
		if c == nil || unreadable != nil || c.checked == revoked {
			return c == nil
		}
		c.checked = revoked
		err := revoked.check(c.chain)
		if err != nil {
			s.log.Warn("closing a connection whose certificate was revoked", zap.Stringer("remote-addr", c.conn.RemoteAddr()), zap.Error(err))
			ended = append(ended, c.conn)
		}
		return err != nil
	})
	if len(s.open) > 0 {
		time.AfterFunc(recheckEvery, s.recheck)
	}
	s.mu.Unlock()
	for _, conn := range ended {
		_ = conn.Close() // its server may have closed it already
	}
}
