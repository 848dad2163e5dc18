// Package trust makes each TLS handshake use the current content of a CA file, as etcd's configurations do with
// certificates and keys. Only the set of CAs changes: crypto/tls verifies as before.
package trust

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"
	"google.golang.org/grpc/credentials"
	experimental "google.golang.org/grpc/experimental/credentials"
)

// caFile has the CAs of a file's last complete content.
type caFile struct {
	path string // empty: the pool never changes
	log  *zap.Logger

	mu      sync.Mutex
	content []byte // nil before the first read
	pool    *x509.CertPool
	failure string // logged once
}

func newCAFile(path string, pool *x509.CertPool, log *zap.Logger) *caFile {
	return &caFile{path: path, pool: pool, log: cmp.Or(log, zap.NewNop())}
}

// current reads the file. One that is missing, empty or half written changes nothing.
func (f *caFile) current() *x509.CertPool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.path == "" {
		return f.pool
	}
	if err := f.read(); err == nil {
		f.failure = ""
	} else if err.Error() != f.failure {
		f.failure = err.Error()
		f.log.Warn("failed to reload CA file; keeping the previous CAs", zap.String("path", f.path), zap.Error(err))
	}
	return f.pool
}

func (f *caFile) read() error {
	content, err := os.ReadFile(f.path)
	if err != nil || f.content != nil && bytes.Equal(content, f.content) {
		return err
	}
	pool, err := parse(content)
	if err != nil {
		return err
	}
	if f.content = content; !pool.Equal(f.pool) {
		f.pool = pool
		f.log.Info("reloaded CA file", zap.String("path", f.path))
	}
	return nil
}

// parse is stricter than pem.Decode, which skips incomplete blocks.
func parse(content []byte) (*x509.CertPool, error) {
	pool, count := x509.NewCertPool(), 0
	block, rest := pem.Decode(content)
	for ; block != nil; block, rest = pem.Decode(rest) {
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		pool.AddCert(cert)
		count++
	}
	if count == 0 || count < bytes.Count(content, []byte("-----BEGIN")) || bytes.HasPrefix(bytes.TrimSpace(rest), []byte("-")) {
		return nil, errors.New("the file is empty or incomplete")
	}
	return pool, nil
}

// CheckRoots returns an error if a client's CA file held no certificate. etcd's configurations accept such a file, and
// then every verification fails.
func CheckRoots(config *tls.Config, path string) error {
	if !config.InsecureSkipVerify && config.RootCAs.Equal(x509.NewCertPool()) {
		return fmt.Errorf("the CA file %s holds no certificate in PEM format", path)
	}
	return nil
}

// ServerConfig returns a listener's configuration, which also refuses revoked certificates. It reports the CAs of
// its clients to used, which may be nil.
func ServerConfig(info *transport.TLSInfo, used *UsedCAs) (*tls.Config, error) {
	base, err := info.ServerConfig()
	if err != nil {
		return nil, err
	}
	var admitted *sessions
	if info.CRLFile != "" {
		admitted = &sessions{file: &crlFile{path: info.CRLFile}, log: cmp.Or(info.Logger, zap.NewNop())}
		_, err := admitted.file.read()
		if err != nil {
			return nil, err
		}
	}
	if info.TrustedCAFile == "" && admitted == nil {
		return base, nil
	}
	cas, config := newCAFile(info.TrustedCAFile, base.ClientCAs, info.Logger), base.Clone()
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		c, own := base.Clone(), &session{conn: hello.Conn}
		c.ClientCAs = cas.current()
		c.VerifyConnection = func(state tls.ConnectionState) error { // also for a resumed session
			if admitted != nil {
				err := admitted.admit(own, state.PeerCertificates)
				if err != nil {
					return err
				}
			}
			used.observe(state.VerifiedChains)
			return nil
		}
		return c, nil
	}
	return config, nil
}

// Credentials returns a gRPC client's credentials, for a configuration whose RootCAs came from a file. The path may be
// empty, and the logger nil.
func Credentials(config *tls.Config, path string, log *zap.Logger) credentials.TransportCredentials {
	return newClientCredentials(config, path, log)
}

// PeerCredentials is Credentials without gRPC's demand that the server negotiate HTTP/2. A proxy that ends TLS in front
// of a peer port need not, and the peers' own handshake shows whether the other side is a member.
func PeerCredentials(config *tls.Config, path string, log *zap.Logger) credentials.TransportCredentials {
	c := newClientCredentials(config, path, log)
	c.newTLS = experimental.NewTLSWithALPNDisabled
	return c
}

func newClientCredentials(config *tls.Config, path string, log *zap.Logger) clientCredentials {
	return clientCredentials{credentials.NewTLS(config), config, newCAFile(path, config.RootCAs, log), credentials.NewTLS}
}

type clientCredentials struct {
	credentials.TransportCredentials
	config *tls.Config
	cas    *caFile
	newTLS func(*tls.Config) credentials.TransportCredentials
}

func (c clientCredentials) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	config := c.currentConfig()
	if err := CheckRoots(config, c.cas.path); err != nil {
		return nil, nil, err
	}
	return c.newTLS(config).ClientHandshake(ctx, authority, conn)
}

func (c clientCredentials) currentConfig() *tls.Config {
	config := c.config.Clone()
	config.RootCAs = c.cas.current()
	return config
}

func (c clientCredentials) Clone() credentials.TransportCredentials { return c }

// Transport is Credentials for HTTP. A transport's CAs cannot change, so new ones get a new transport.
func Transport(t *http.Transport, path string, log *zap.Logger) http.RoundTripper {
	return &httpTransport{cas: newCAFile(path, t.TLSClientConfig.RootCAs, log), current: t}
}

type httpTransport struct {
	cas     *caFile
	mu      sync.Mutex
	current *http.Transport
}

func (t *httpTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	t.mu.Lock()
	if pool := t.cas.current(); pool != t.current.TLSClientConfig.RootCAs {
		t.current.CloseIdleConnections()
		t.current = t.current.Clone()
		t.current.TLSClientConfig.RootCAs = pool
	}
	current := t.current
	t.mu.Unlock()
	return current.RoundTrip(req)
}
