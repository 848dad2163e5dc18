// Package trust makes each TLS handshake use the last usable content of the certificate, key and CA files, and closes
// the connections that those files no longer admit. crypto/tls verifies as before.
package trust

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"
	"google.golang.org/grpc/credentials"
	experimental "google.golang.org/grpc/experimental/credentials"
)

// ListenForClients returns the configuration of a listener for clients. It closes a connection when its certificate is
// revoked or its CA is removed. It reports the CAs of its clients to used, which may be nil.
func (f *Files) ListenForClients(info transport.TLSInfo, used *UsedCAs) (*tls.Config, error) {
	open := f.sessions(info)
	open.closeUntrusted = true
	return f.listen(info, open, used)
}

// ListenForPeers returns the configuration of a listener for peers. Only a revocation closes a connection, because a
// CA that was removed too early would otherwise stop the cluster.
func (f *Files) ListenForPeers(info transport.TLSInfo) (*tls.Config, error) {
	return f.listen(info, f.sessions(info), nil)
}

func (f *Files) listen(info transport.TLSInfo, open *sessions, used *UsedCAs) (*tls.Config, error) {
	pair := f.keyPair(info.CertFile, info.KeyFile)
	if err := cmp.Or(pair.check(), open.cas.check(), open.lists.check()); err != nil {
		return nil, err
	}
	// etcd's library would read the CAs only once, and skip those that it does not understand.
	info.ClientCertAuth, info.TrustedCAFile = info.ClientCertAuth || info.TrustedCAFile != "", ""
	base, err := info.ServerConfig()
	if err != nil {
		return nil, err
	}
	base.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &pair.current().Certificate, nil }
	if base.ClientAuth == tls.NoClientCert {
		return base, nil
	}
	config := base.Clone()
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		c, own := base.Clone(), &session{conn: hello.Conn, cas: open.cas.current()}
		c.ClientCAs = own.cas.certPool()
		c.VerifyConnection = func(state tls.ConnectionState) error { // also for a resumed session
			// The change that made the list unreadable may have revoked any certificate.
			revoked, err := open.lists.load()
			if err == nil {
				err = open.admit(own, state, revoked)
			}
			if err == nil {
				used.observe(state.VerifiedChains)
			}
			return err
		}
		return c, nil
	}
	return config, nil
}

// ClientConfig returns a client's configuration, whose certificate is reloaded. Credentials reloads its CAs too.
func ClientConfig(info transport.TLSInfo) (*tls.Config, error) {
	return NewFiles(info.Logger).clientConfig(info)
}

func (f *Files) clientConfig(info transport.TLSInfo) (*tls.Config, error) {
	caFile := info.TrustedCAFile
	info.TrustedCAFile = ""
	config, err := info.ClientConfig()
	if err != nil {
		return nil, err
	}
	if !info.Empty() {
		pair := f.keyPair(cmp.Or(info.ClientCertFile, info.CertFile), cmp.Or(info.ClientKeyFile, info.KeyFile))
		if err := pair.check(); err != nil {
			return nil, err
		}
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair.current().Certificate, nil }
	}
	if config.InsecureSkipVerify {
		return config, nil
	}
	cas := f.authorities(caFile)
	if err := cas.check(); err != nil {
		return nil, err
	}
	config.RootCAs = cas.current().certPool()
	return config, nil
}

// Credentials returns a gRPC client's credentials, for a configuration whose RootCAs came from a file. The path may be
// empty, and the logger nil.
func Credentials(config *tls.Config, path string, log *zap.Logger) credentials.TransportCredentials {
	return newClientCredentials(config, NewFiles(log).authorities(path))
}

// PeerCredentials is Credentials for dialling members. It refuses a revoked one, and closes the connections to it.
// It does not demand that the server negotiate HTTP/2. A proxy that ends TLS in front of a peer port need not, and the
// peers' own handshake shows whether the other side is a member.
func (f *Files) PeerCredentials(info transport.TLSInfo) (credentials.TransportCredentials, error) {
	config, err := f.clientConfig(info)
	if err != nil {
		return nil, err
	}
	open := f.sessions(info)
	if err := open.lists.check(); err != nil {
		return nil, err
	}
	c := newClientCredentials(config, open.cas)
	c.newTLS, c.open = experimental.NewTLSWithALPNDisabled, open
	return c, nil
}

func newClientCredentials(config *tls.Config, cas *reloader[authorities]) clientCredentials {
	return clientCredentials{TransportCredentials: credentials.NewTLS(config), config: config, cas: cas, newTLS: credentials.NewTLS}
}

type clientCredentials struct {
	credentials.TransportCredentials
	config *tls.Config
	cas    *reloader[authorities]
	newTLS func(*tls.Config) credentials.TransportCredentials
	open   *sessions // only of peers
}

func (c clientCredentials) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	config := c.currentConfig()
	if c.open != nil {
		own := &session{conn: conn, cas: c.cas.current()}
		config.VerifyConnection = func(state tls.ConnectionState) error { return c.open.admit(own, state, c.open.lists.current()) }
	}
	return c.newTLS(config).ClientHandshake(ctx, authority, conn)
}

func (c clientCredentials) currentConfig() *tls.Config {
	config := c.config.Clone()
	config.RootCAs = cmp.Or(c.cas.current().certPool(), config.RootCAs)
	return config
}

func (c clientCredentials) Clone() credentials.TransportCredentials { return c }

// Transport is Credentials for HTTP. A transport's CAs cannot change, so new ones get a new transport.
func Transport(t *http.Transport, path string, log *zap.Logger) http.RoundTripper {
	return &httpTransport{cas: NewFiles(log).authorities(path), current: t}
}

type httpTransport struct {
	cas     *reloader[authorities]
	mu      sync.Mutex
	current *http.Transport
}

func (t *httpTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	t.mu.Lock()
	if pool := t.cas.current().certPool(); pool != nil && pool != t.current.TLSClientConfig.RootCAs {
		t.current.CloseIdleConnections()
		t.current = t.current.Clone()
		t.current.TLSClientConfig.RootCAs = pool
	}
	current := t.current
	t.mu.Unlock()
	return current.RoundTrip(req)
}
