package trust

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

const day = 24 * time.Hour

// testCertificate is a year old.
type testCertificate struct {
	*x509.Certificate
	key ed25519.PrivateKey
}

// certify signs with the issuer's key, or with the new one if there is no issuer.
func certify(t *testing.T, name string, left time.Duration, issuer *testCertificate) *testCertificate {
	key := ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%32s", name)) // a renewal keeps the key
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-365 * day), NotAfter: time.Now().Add(left),
		IsCA: true, BasicConstraintsValid: true,
	}
	issuer = cmp.Or(issuer, &testCertificate{template, key})
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.Certificate, key.Public(), issuer.key)
	must(t, err)
	cert, err := x509.ParseCertificate(der)
	must(t, err)
	return &testCertificate{cert, key}
}

func writeCertificates(t *testing.T, list []*testCertificate) (path string, pool *x509.CertPool) {
	var content []byte
	pool = x509.NewCertPool()
	for _, cert := range list {
		content = append(content, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})...)
		pool.AddCert(cert.Certificate)
	}
	path = filepath.Join(t.TempDir(), "certificates.pem")
	must(t, os.WriteFile(path, content, 0o600))
	return path, pool
}

// crypto/x509 says whether a connection would fail in two days.
func TestExpiryMatchesVerification(t *testing.T) {
	type list = []*testCertificate
	const long = 100 * day
	root, oldRoot, otherRoot := certify(t, "root", long, nil), certify(t, "root", day, nil), certify(t, "other", day, nil)
	middle, oldMiddle := certify(t, "middle", long, root), certify(t, "middle", day, root)
	leaf := certify(t, "leaf", long, middle)
	for name, c := range map[string]struct {
		chain, cas list
		expiring   string
	}{
		"valid":                      {list{leaf, middle}, list{root}, ""},
		"leaf":                       {list{certify(t, "leaf", day, middle), middle}, list{root}, "chain"},
		"intermediate":               {list{leaf, oldMiddle}, list{root}, "chain"},
		"renewed intermediate":       {list{leaf, oldMiddle, middle}, list{root}, ""},
		"trusted intermediate":       {list{leaf, oldMiddle}, list{middle}, ""},
		"old root in the chain":      {list{leaf, middle, oldRoot}, list{root}, ""},
		"cross-signed root":          {list{leaf, middle, certify(t, "root", day, otherRoot)}, list{root}, ""},
		"replaced CA":                {list{leaf, middle}, list{otherRoot, oldRoot, root}, ""},
		"CA beside an unrelated one": {list{leaf, middle}, list{oldRoot, certify(t, "unrelated", long, nil)}, "cas"},
	} {
		chain, intermediates := writeCertificates(t, c.chain)
		cas, roots := writeCertificates(t, c.cas)
		_, err := c.chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates, CurrentTime: time.Now().Add(2 * day)})
		if (err != nil) != (c.expiring != "") {
			t.Fatalf("%s: the verification gives %v", name, err)
		}
		got := expiringFlags(t, zap.NewNop(), File{Flag: "chain", Path: chain, Counterpart: cas}, File{Flag: "cas", Path: cas, CAs: true, Counterpart: chain})
		if got != c.expiring {
			t.Errorf("%s: %q is expiring, want %q", name, got, c.expiring)
		}
	}
}

// The issuers of clients' certificates are unknown.
func TestClientCAsExpireWithTheLast(t *testing.T) {
	mixed, _ := writeCertificates(t, []*testCertificate{certify(t, "old", day, nil), certify(t, "new", 15*day, nil)})
	old, _ := writeCertificates(t, []*testCertificate{certify(t, "old", -day, nil)})
	core, logs := observer.New(zap.WarnLevel)
	got := expiringFlags(t, zap.New(core), File{Flag: "mixed", Path: mixed, CAs: true}, File{Flag: "old", Path: old, CAs: true}, File{Flag: "missing", Path: "/no/file"})
	if got != "old" || logs.Len() != 1 {
		t.Errorf("%q is expiring, with the warnings %v", got, logs.All())
	}
}

func expiringFlags(t *testing.T, log *zap.Logger, files ...File) (flags string) {
	registry := prometheus.NewPedanticRegistry()
	must(t, registry.Register(Certificates{Files: func() []File { return files }, Logger: log}))
	families, err := registry.Gather()
	must(t, err)
	for _, m := range families[0].Metric { // braid_certificate_expiring sorts first
		if m.Gauge.GetValue() > 0 {
			flags += m.Label[0].GetValue()
		}
	}
	return flags
}

func TestShortLivedCertificatesGetShortNotice(t *testing.T) {
	issued := time.Now()
	c := Certificate{NotBefore: issued, NotAfter: issued.Add(day)}
	if c.Expiring(issued.Add(16*time.Hour)) || !c.Expiring(issued.Add(20*time.Hour)) {
		t.Error("a certificate for a day should be expiring in its last four hours, and not when a third is left")
	}
}
