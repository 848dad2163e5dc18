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
)

// lookupTimeout bounds the DNS lookups for one connection.
const lookupTimeout = 30 * time.Second

// PeerTLS does the handshakes of peers as etcd does: it refuses revoked certificates and, unless info says otherwise,
// those that do not name the caller's address. etcd offers the second check only on a socket that it opens itself,
// where no Limit can be applied.
func PeerTLS(l net.Listener, info *transport.TLSInfo) (net.Listener, error) {
	l, err := transport.NewTLSListener(l, info)
	if err != nil || info.SkipClientSANVerify {
		return l, err
	}
	return originListener{l, info.HandshakeFailure}, nil
}

type originListener struct {
	net.Listener
	failed func(*tls.Conn, error) // may be nil
}

func (l originListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	tc := conn.(*tls.Conn) // after its handshake
	return originConn{conn, sync.OnceValue(func() error {
		certs := tc.ConnectionState().PeerCertificates
		if len(certs) == 0 {
			return nil
		}
		ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
		defer cancel()
		err := checkOrigin(ctx, net.DefaultResolver, certs[0], conn.RemoteAddr().String())
		if err != nil && l.failed != nil {
			l.failed(tc, err)
		}
		return err
	})}, nil
}

// originConn is checked at its first use, so that a slow lookup delays no other connection.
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
	for _, name := range cert.DNSNames {
		if strings.HasPrefix(name, "*.") {
			continue
		}
		ips, err := dns.LookupHost(ctx, name)
		if slices.Contains(ips, ip) {
			return nil
		}
		lookupErr = errors.Join(lookupErr, err)
	}
	return errors.Join(fmt.Errorf("tls: %q does not match any of DNSNames %q", ip, cert.DNSNames), lookupErr)
}
