package trust

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"
)

const day = 24 * time.Hour

// writeExpiring writes a file with a year-old certificate for each remaining time.
func writeExpiring(t *testing.T, remaining ...time.Duration) (path string) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	must(t, err)
	var content []byte
	for _, left := range remaining {
		template := &x509.Certificate{NotBefore: time.Now().Add(-365 * day), NotAfter: time.Now().Add(left)}
		der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
		must(t, err)
		content = append(content, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	path = filepath.Join(t.TempDir(), "certificates.pem")
	must(t, os.WriteFile(path, content, 0o600))
	return path
}

func TestChainsExpireWithTheirFirstCertificateAndCAsWithTheirLast(t *testing.T) {
	mixed := writeExpiring(t, 100*day, day, 200*day)
	c := Certificates{
		Client: &transport.TLSInfo{CertFile: writeExpiring(t, 15*day), TrustedCAFile: writeExpiring(t, -day), ClientCertFile: "/no/file"},
		Peer:   &transport.TLSInfo{CertFile: mixed, TrustedCAFile: mixed},
		Logger: zap.NewNop(),
	}
	registry := prometheus.NewPedanticRegistry()
	must(t, registry.Register(c))
	families, err := registry.Gather()
	must(t, err)
	got := map[string]float64{}
	for _, m := range families[0].Metric { // braid_certificate_expiring sorts first
		got[m.Label[0].GetValue()] = m.Gauge.GetValue()
	}
	want := map[string]float64{"cert-file": 0, "trusted-ca-file": 1, "peer-cert-file": 1, "peer-trusted-ca-file": 0}
	if !maps.Equal(got, want) {
		t.Errorf("%s is %v, want %v", families[0].GetName(), got, want)
	}
}

func TestShortLivedCertificatesGetShortNotice(t *testing.T) {
	issued := time.Now()
	c := Certificate{NotBefore: issued, NotAfter: issued.Add(day)}
	if c.Expiring(issued.Add(16*time.Hour)) || !c.Expiring(issued.Add(20*time.Hour)) {
		t.Error("a certificate for a day should be expiring in its last four hours, and not when a third is left")
	}
}
