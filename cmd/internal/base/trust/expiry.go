package trust

import (
	"bytes"
	"crypto/x509"
	"net/url"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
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

// GeneratedFlag stands for the certificate that a node made for its clients. Most of them do not verify it.
const GeneratedFlag = "auto-tls"

// File holds a chain of certificates, or a list of CAs.
type File struct {
	Flag, Path string
	CAs        bool
	Peer       bool // it is for the connections between members
	// Counterpart, if known, is the list of CAs that verifies a chain, or a chain that a list of CAs must verify.
	Counterpart string
	// Used, if set, knows the CAs of a list that clients depend on.
	Used *UsedCAs
	// URLs are where others expect a chain, and CommonNames, if any, those of which they require one.
	URLs        []url.URL
	CommonNames []string
}

// Certificates reads a node's certificate files on each use, as its handshakes do. It is a Prometheus collector.
type Certificates struct {
	Files  func() []File
	Loaded *Files // knows what handshakes use while a file is unusable; optional
	Logger *zap.Logger
}

// Read leaves out the files that it cannot read, and logs them.
func (c Certificates) Read() (list []Certificate) {
	for _, f := range c.Files() {
		cert, err := f.deciding(c.Loaded)
		if err != nil {
			c.Logger.Warn("failed to check the expiry of a certificate", zap.String("path", f.Path), zap.Error(err))
			continue
		}
		list = append(list, Certificate{Flag: f.Flag, Path: f.Path, NotBefore: cert.NotBefore, NotAfter: cert.NotAfter})
	}
	return list
}

// deciding returns the certificate with which a file expires.
func (f File) deciding(loaded *Files) (*x509.Certificate, error) {
	own, err := loaded.inUse(f.Path, f.CAs)
	if err != nil {
		return nil, err
	}
	var other []*x509.Certificate
	if f.Counterpart != "" {
		other, err = loaded.inUse(f.Counterpart, !f.CAs)
		if err != nil {
			return nil, err
		}
	}
	if !f.CAs {
		return slices.MinFunc(verifiedPath(own, other), byExpiry), nil
	}
	if len(other) > 0 {
		path := verifiedPath(other, own)
		if root := issuerOf(path[len(path)-1], own); root != nil {
			return root, nil
		}
	}
	if used := f.Used.among(own); len(used) > 0 {
		return slices.MinFunc(used, byExpiry), nil
	}
	return slices.MaxFunc(lowestCAs(own), byExpiry), nil // an old CA stays listed while it is being replaced
}

// lowestCAs leaves out the CAs that have issued another of the list. The intermediate is listed because clients need it.
func lowestCAs(cas []*x509.Certificate) []*x509.Certificate {
	lowest := slices.DeleteFunc(slices.Clone(cas), func(ca *x509.Certificate) bool {
		return slices.ContainsFunc(cas, func(c *x509.Certificate) bool { return !bytes.Equal(c.RawSubject, ca.RawSubject) && issued(ca, c) })
	})
	if len(lowest) == 0 { // they have signed each other
		return cas
	}
	return lowest
}

// verifiedPath returns the leaf of a chain, and the intermediates that lead to a root. A verifier ignores the others,
// and has its own copy of the root.
func verifiedPath(chain, roots []*x509.Certificate) []*x509.Certificate {
	path := []*x509.Certificate{chain[0]}
	for {
		last := path[len(path)-1]
		next, root := issuerOf(last, chain), issuerOf(last, roots)
		if next == nil || slices.Contains(path, next) || issued(next, next) || root != nil && !root.NotAfter.Before(next.NotAfter) {
			return path
		}
		path = append(path, next)
	}
}

// issuerOf returns the issuer that expires last, or nil.
func issuerOf(cert *x509.Certificate, among []*x509.Certificate) *x509.Certificate {
	issuers := slices.DeleteFunc(slices.Clone(among), func(ca *x509.Certificate) bool { return !issued(ca, cert) })
	if len(issuers) == 0 {
		return nil
	}
	return slices.MaxFunc(issuers, byExpiry)
}

func issued(ca, cert *x509.Certificate) bool {
	return bytes.Equal(ca.RawSubject, cert.RawIssuer) && ca.CheckSignature(cert.SignatureAlgorithm, cert.RawTBSCertificate, cert.Signature) == nil
}

func byExpiry(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }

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
