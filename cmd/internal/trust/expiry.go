package trust

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"
)

const (
	// expiryNotice leaves an operator two weeks.
	expiryNotice = 14 * 24 * time.Hour
	// noticeDivisor limits the notice to a fifth of a certificate's life. Issuers of short-lived certificates renew
	// them when a third is left.
	noticeDivisor = 5
)

// Certificate is the validity of what a file holds.
type Certificate struct {
	Flag, Path          string
	NotBefore, NotAfter time.Time
}

// Expiring reports whether the certificate has expired, or should have been renewed by now.
func (c Certificate) Expiring(now time.Time) bool {
	return c.NotAfter.Sub(now) < min(expiryNotice, c.NotAfter.Sub(c.NotBefore)/noticeDivisor)
}

// Certificates reads a node's certificate files on each use, as its handshakes do. It is a Prometheus collector.
type Certificates struct {
	Client, Peer *transport.TLSInfo
	Logger       *zap.Logger
}

// Read leaves out the files that it cannot read. Handshakes fail or keep the last content then, and log that.
func (c Certificates) Read() (list []Certificate) {
	for _, f := range []struct {
		flag, path string
		cas        bool
	}{
		{"cert-file", c.Client.CertFile, false},
		{"client-cert-file", c.Client.ClientCertFile, false},
		{"trusted-ca-file", c.Client.TrustedCAFile, true},
		{"peer-cert-file", c.Peer.CertFile, false},
		{"peer-client-cert-file", c.Peer.ClientCertFile, false},
		{"peer-trusted-ca-file", c.Peer.TrustedCAFile, true},
	} {
		if f.path == "" {
			continue
		}
		cert, err := deciding(f.path, f.cas)
		if err != nil {
			c.Logger.Debug("failed to read the expiry of a certificate", zap.String("path", f.path), zap.Error(err))
			continue
		}
		list = append(list, Certificate{Flag: f.flag, Path: f.path, NotBefore: cert.NotBefore, NotAfter: cert.NotAfter})
	}
	return list
}

// deciding returns the certificate with which a file expires. A chain expires with its first, and a list of CAs with
// its last, because an old CA stays listed while it is being replaced.
func deciding(path string, cas bool) (found *x509.Certificate, err error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	for block, rest := pem.Decode(content); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" { // the file may hold the key too
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		if found == nil || cert.NotAfter.After(found.NotAfter) == cas {
			found = cert
		}
	}
	if found == nil {
		return nil, fmt.Errorf("%s holds no certificate in PEM format", path)
	}
	return found, nil
}

var (
	descExpiry   = prometheus.NewDesc("braid_certificate_expiry_timestamp_seconds", "When the certificate in a flag's file expires.", []string{"flag"}, nil)
	descExpiring = prometheus.NewDesc("braid_certificate_expiring", "Whether the certificate in a flag's file has expired or soon will.", []string{"flag"}, nil)
)

// Describe implements prometheus.Collector.
func (Certificates) Describe(ch chan<- *prometheus.Desc) {
	ch <- descExpiry
	ch <- descExpiring
}

// Collect implements prometheus.Collector.
func (c Certificates) Collect(ch chan<- prometheus.Metric) {
	for _, cert := range c.Read() {
		expiring := 0.0
		if cert.Expiring(time.Now()) {
			expiring = 1
		}
		ch <- prometheus.MustNewConstMetric(descExpiry, prometheus.GaugeValue, float64(cert.NotAfter.Unix()), cert.Flag)
		ch <- prometheus.MustNewConstMetric(descExpiring, prometheus.GaugeValue, expiring, cert.Flag)
	}
}
