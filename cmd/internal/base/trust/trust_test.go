package trust

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// identity is a certificate for 127.0.0.1 that is its own CA.
type identity struct {
	tls.Certificate
	certPEM []byte
	info    transport.TLSInfo
}

func newIdentity(t *testing.T, name string, serial int64) identity {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(serial), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign | x509.KeyUsageDigitalSignature,
	}
	template.Subject.CommonName = name
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	must(t, err)
	private, err := x509.MarshalECPrivateKey(key)
	must(t, err)
	dir := t.TempDir()
	id := identity{certPEM: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})}
	id.info = transport.TLSInfo{CertFile: filepath.Join(dir, "tls.crt"), KeyFile: filepath.Join(dir, "tls.key"), TrustedCAFile: filepath.Join(dir, "ca.crt")}
	must(t, os.WriteFile(id.info.CertFile, id.certPEM, 0o600))
	must(t, os.WriteFile(id.info.KeyFile, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: private}), 0o600))
	id.Certificate, err = tls.LoadX509KeyPair(id.info.CertFile, id.info.KeyFile)
	must(t, err)
	return id
}

func serve(t *testing.T, config *tls.Config) *httptest.Server {
	s := httptest.NewUnstartedServer(http.NotFoundHandler())
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.Listener = tls.NewListener(s.Listener, config)
	s.Start()
	t.Cleanup(s.Close)
	return s
}

func get(rt http.RoundTripper, s *httptest.Server) error {
	resp, err := (&http.Client{Transport: rt}).Get("https://" + s.Listener.Addr().String())
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// rotate changes a CA file that holds a, and checks whom each content admits.
func rotate(t *testing.T, path string, a, b identity, connectA, connectB func() error) {
	both := slices.Concat(a.certPEM, []byte("# b\n"), b.certPEM, []byte("# end\n"))
	for _, step := range []struct {
		name         string
		content      []byte // nil: no file
		wantA, wantB bool
	}{
		{"empty before the first handshake", []byte{}, true, false},
		{"a", a.certPEM, true, false},
		{"half of b", b.certPEM[:200], true, false},
		{"both", both, true, true},
		{"missing", nil, true, true},
		{"empty", []byte{}, true, true},
		{"a and half of b", both[:len(both)-100], true, true},
		{"a and the start of b", slices.Concat(a.certPEM, b.certPEM[:3]), true, true},
		{"b", b.certPEM, false, true},
		{"a and half of b again", both[:len(both)-100], false, true},
	} {
		if must(t, os.WriteFile(path, step.content, 0o600)); step.content == nil {
			must(t, os.Remove(path))
		}
		if errA, errB := connectA(), connectB(); (errA == nil) != step.wantA || (errB == nil) != step.wantB {
			t.Errorf("%s: a: %v, b: %v", step.name, errA, errB)
		}
	}
}

func TestServer(t *testing.T) {
	server, a, b := newIdentity(t, "server", 1), newIdentity(t, "member", 2), newIdentity(t, "member", 3)
	stranger, revoked := newIdentity(t, "stranger", 4), newIdentity(t, "member", 5)
	info := server.info
	info.AllowedCNs, info.CRLFile = []string{"member"}, filepath.Join(t.TempDir(), "crl")
	crl, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
		Number: big.NewInt(1), RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: big.NewInt(5), RevocationTime: time.Now()}},
	}, revoked.Leaf, revoked.PrivateKey.(*ecdsa.PrivateKey))
	must(t, err)
	must(t, os.WriteFile(info.CRLFile, crl, 0o600))
	must(t, os.WriteFile(info.TrustedCAFile, a.certPEM, 0o600))
	config, err := NewFiles(nil).ListenForClients(info, nil)
	must(t, err)
	s := serve(t, config)
	// The clients resume sessions, which must not outlive their CA.
	client := func(cert tls.Certificate) func() error {
		rt := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{
			RootCAs: x509.NewCertPool(), ClientSessionCache: tls.NewLRUClientSessionCache(1),
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil },
		}}
		rt.TLSClientConfig.RootCAs.AddCert(server.Leaf)
		return func() error { return get(rt, s) }
	}
	rotate(t, info.TrustedCAFile, a, b, client(a.Certificate), client(b.Certificate))

	must(t, os.WriteFile(info.TrustedCAFile, slices.Concat(a.certPEM, stranger.certPEM, revoked.certPEM), 0o600))
	must(t, client(a.Certificate)())
	for name, cert := range map[string]tls.Certificate{"another CN": stranger.Certificate, "a revoked certificate": revoked.Certificate, "no certificate": {}} {
		if client(cert)() == nil {
			t.Errorf("a client with %s was admitted", name)
		}
	}
}

func TestClients(t *testing.T) {
	a, b := newIdentity(t, "a", 1), newIdentity(t, "b", 2)
	info := transport.TLSInfo{TrustedCAFile: a.info.TrustedCAFile}
	clientConfig := func() *tls.Config {
		must(t, os.WriteFile(info.TrustedCAFile, a.certPEM, 0o600))
		config, err := ClientConfig(info)
		must(t, err)
		return config
	}
	server := func(id identity) *httptest.Server {
		return serve(t, &tls.Config{Certificates: []tls.Certificate{id.Certificate}, NextProtos: []string{"h2"}})
	}
	serverA, serverB := server(a), server(b)

	rt := Transport(&http.Transport{TLSClientConfig: clientConfig()}, info.TrustedCAFile, nil)
	rotate(t, info.TrustedCAFile, a, b, func() error { return get(rt, serverA) }, func() error { return get(rt, serverB) })

	creds := Credentials(clientConfig(), info.TrustedCAFile, nil).Clone()
	handshake := func(s *httptest.Server, authority string) func() error {
		return func() error {
			conn, err := net.Dial("tcp", s.Listener.Addr().String())
			must(t, err)
			defer conn.Close()
			_, _, err = creds.ClientHandshake(context.Background(), authority, conn)
			return err
		}
	}
	rotate(t, info.TrustedCAFile, a, b, handshake(serverA, "127.0.0.1:1"), handshake(serverB, "127.0.0.1:1"))
	if handshake(serverB, "127.0.0.2:1")() == nil {
		t.Error("a certificate for another address was accepted")
	}
}

// A proxy that ends TLS in front of a peer port may negotiate no protocol.
func TestPeersNeedNoALPN(t *testing.T) {
	id := newIdentity(t, "a", 1)
	server := serve(t, &tls.Config{Certificates: []tls.Certificate{id.Certificate}})
	creds, err := NewFiles(nil).PeerCredentials(transport.TLSInfo{TrustedCAFile: id.info.CertFile})
	must(t, err)
	for authority, valid := range map[string]bool{"127.0.0.1:1": true, "127.0.0.2:1": false} {
		conn, err := net.Dial("tcp", server.Listener.Addr().String())
		must(t, err)
		defer conn.Close()
		_, _, err = creds.ClientHandshake(t.Context(), authority, conn)
		if (err == nil) != valid {
			t.Errorf("%s: %v", authority, err)
		}
	}
}
