package listeners

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"braid/cmd/internal/base/trust"
)

const (
	// handshakeTimeout is etcd's.
	handshakeTimeout = 10 * time.Second
	// lookupTimeout bounds the DNS lookups for one connection.
	lookupTimeout = 30 * time.Second
)

// PeerTLS does the handshakes of peers as etcd does: it refuses revoked certificates and, unless info says otherwise,
// those that do not name the caller's address. etcd's listener reads the CA file only once, and offers the second
// check only on a socket that it opens itself, where no Limit can be applied.
func PeerTLS(l net.Listener, info *transport.TLSInfo, files *trust.Files) (net.Listener, error) {
	config, err := files.ListenForPeers(*info)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	return &peerListener{l, config, info, &origins{dns: net.DefaultResolver}, ctx, cancel}, nil
}

type peerListener struct {
	net.Listener
	config  *tls.Config
	info    *transport.TLSInfo
	origins *origins
	ctx     context.Context // of the unfinished handshakes
	cancel  func()
}

func (l *peerListener) Close() error {
	l.cancel()
	return l.Listener.Close()
}

func (l *peerListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	tc := tls.Server(conn, l.config)
	return originConn{tc, sync.OnceValue(func() error {
		err := l.check(tc)
		if err != nil && l.info.HandshakeFailure != nil && l.ctx.Err() == nil {
			l.info.HandshakeFailure(tc, err)
		}
		return err
	})}, nil
}

func (l *peerListener) check(conn *tls.Conn) error {
	ctx, cancel := context.WithTimeout(l.ctx, handshakeTimeout)
	defer cancel()
	if err := conn.HandshakeContext(ctx); err != nil {
		return err
	}
	certs := conn.ConnectionState().PeerCertificates
	if len(certs) == 0 || l.info.SkipClientSANVerify {
		return nil
	}
	return l.origins.check(l.ctx, certs[0], conn.RemoteAddr().String())
}

// originConn is checked at its first use, so that a slow handshake or lookup delays no other connection.
type originConn struct {
	net.Conn
	check func() error
}

func (c originConn) Read(p []byte) (int, error) {
	if err := c.check(); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

func (c originConn) Write(p []byte) (int, error) {
	if err := c.check(); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

type resolver interface {
	LookupAddr(ctx context.Context, addr string) ([]string, error)
	LookupHost(ctx context.Context, host string) ([]string, error)
}

// checkOrigin accepts a certificate that names no address, or the remote one: directly, by a name that the address
// resolves to, or by one that resolves to it.
func checkOrigin(ctx context.Context, dns resolver, cert *x509.Certificate, remote string) error {
	if len(cert.IPAddresses)+len(cert.DNSNames) == 0 {
		return nil
	}
	ip, _, err := net.SplitHostPort(remote)
	if err != nil {
		return err
	}
	if err := cert.VerifyHostname(ip); err == nil || len(cert.DNSNames) == 0 {
		return err
	}
	hosts, lookupErr := dns.LookupAddr(ctx, ip)
	for _, host := range hosts {
		host = strings.TrimSuffix(host, ".")
		if slices.ContainsFunc(cert.DNSNames, func(name string) bool {
			return name == host || strings.HasPrefix(name, "*.") && strings.HasSuffix(host, name[1:])
		}) {
			return nil
		}
	}
	noReverse := unanswered(lookupErr)
	undecided := false
	for _, name := range cert.DNSNames {
		if strings.HasPrefix(name, "*.") {
			undecided = undecided || noReverse
			continue
		}
		ips, err := dns.LookupHost(ctx, name)
		if slices.Contains(ips, ip) {
			return nil
		}
		undecided = undecided || unanswered(err)
		lookupErr = errors.Join(lookupErr, err)
	}
	if undecided {
		lookupErr = fmt.Errorf("%w: %w", errNoDNS, lookupErr)
	}
	return errors.Join(fmt.Errorf("tls: %q does not match any of DNSNames %q", ip, cert.DNSNames), lookupErr)
}
