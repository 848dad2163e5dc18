package trust

import (
	"bufio"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"io"
	"math/big"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
)

func revoke(t *testing.T, ca identity, serial int64) []byte {
	der, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
		Number: big.NewInt(1), RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: big.NewInt(serial), RevocationTime: time.Now()}},
	}, ca.Leaf, ca.PrivateKey.(*ecdsa.PrivateKey))
	must(t, err)
	return der
}

// version1 removes a list's first and last fields, which are its version and its extensions.
func version1(t *testing.T, der []byte) []byte {
	var crl struct {
		Fields               []asn1.RawValue
		Algorithm, Signature asn1.RawValue
	}
	_, err := asn1.Unmarshal(der, &crl)
	must(t, err)
	crl.Fields = crl.Fields[1 : len(crl.Fields)-1]
	der, err = asn1.Marshal(crl)
	must(t, err)
	return der
}

func crlPEM(der []byte) []byte { return pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der}) }

func connect(t *testing.T, server, client identity, config *tls.Config) error {
	rt := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{client.Certificate}}}
	rt.TLSClientConfig.RootCAs.AddCert(server.Leaf)
	return get(rt, serve(t, config))
}

func TestRevocationLists(t *testing.T) {
	server, a, b := newIdentity(t, "server", 1), newIdentity(t, "a", 2), newIdentity(t, "b", 3)
	info := server.info
	info.CRLFile = filepath.Join(t.TempDir(), "crl")
	must(t, os.WriteFile(info.TrustedCAFile, slices.Concat(a.certPEM, b.certPEM), 0o600))
	must(t, os.WriteFile(info.CRLFile, revoke(t, a, 9), 0o600))
	config, err := NewFiles(nil).ListenForClients(info, nil)
	must(t, err)
	ofA, ofB := crlPEM(revoke(t, a, 2)), crlPEM(revoke(t, b, 3))
	for name, c := range map[string]struct {
		content      []byte
		wantA, wantB bool
	}{
		"DER":                       {revoke(t, a, 2), false, true},
		"PEM":                       {ofA, false, true},
		"PEM after text":            {slices.Concat([]byte("Certificate Revocation List (CRL):\n"), ofB), true, false},
		"version 1":                 {crlPEM(version1(t, revoke(t, a, 2))), false, true},
		"two lists":                 {slices.Concat(ofA, ofB), false, false},
		"the other issuer's serial": {slices.Concat(crlPEM(revoke(t, a, 3)), crlPEM(revoke(t, b, 2))), true, true},
		"half of the second list":   {slices.Concat(ofA, ofB[:100]), false, false},
	} {
		must(t, os.WriteFile(info.CRLFile, c.content, 0o600))
		errA, errB := connect(t, server, a, config), connect(t, server, b, config)
		if (errA == nil) != c.wantA || (errB == nil) != c.wantB {
			t.Errorf("%s: a: %v, b: %v", name, errA, errB)
		}
	}
}

func TestUnreadableRevocationListStopsTheStart(t *testing.T) {
	id := newIdentity(t, "server", 1)
	info := id.info
	info.TrustedCAFile, info.CRLFile = "", filepath.Join(t.TempDir(), "crl")
	for name, content := range map[string][]byte{"missing": nil, "empty": {}, "a certificate": id.certPEM, "a certificate in DER": id.Leaf.Raw} {
		must(t, os.WriteFile(info.CRLFile, content, 0o600))
		if content == nil {
			must(t, os.Remove(info.CRLFile))
		}
		_, err := NewFiles(nil).ListenForClients(info, nil)
		if err == nil || !strings.Contains(err.Error(), info.CRLFile) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestRevocationClosesOpenConnections(t *testing.T) {
	server, a, b := newIdentity(t, "server", 1), newIdentity(t, "a", 2), newIdentity(t, "b", 3)
	info := server.info
	info.CRLFile = filepath.Join(t.TempDir(), "crl")
	must(t, os.WriteFile(info.TrustedCAFile, slices.Concat(a.certPEM, b.certPEM), 0o600))
	must(t, os.WriteFile(info.CRLFile, revoke(t, a, 9), 0o600))
	config, err := NewFiles(nil).ListenForClients(info, nil)
	must(t, err)
	s := serve(t, config)
	request := func(conn *tls.Conn) error {
		_, err := io.WriteString(conn, "HEAD / HTTP/1.1\r\nHost: x\r\n\r\n")
		if err == nil {
			_, err = http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: http.MethodHead})
		}
		return err
	}
	open := func(id identity) *tls.Conn {
		roots := x509.NewCertPool()
		roots.AddCert(server.Leaf)
		conn, err := tls.Dial("tcp", s.Listener.Addr().String(), &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{id.Certificate}})
		must(t, err)
		t.Cleanup(func() { conn.Close() })
		must(t, request(conn))
		return conn
	}
	kept, revoked := open(b), open(a)
	runtime.GC() // the sessions must live as long as their connections
	must(t, os.WriteFile(info.CRLFile, revoke(t, a, 2), 0o600))
	must(t, revoked.SetReadDeadline(time.Now().Add(time.Minute)))
	_, err = revoked.Read(make([]byte, 1))
	if err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the revoked client's read returned %v", err)
	}
	must(t, request(kept))
}
