package trust

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
)

// revocationList is the serial numbers that one CA has revoked.
type revocationList struct {
	issuer  string
	serials map[string]bool
}

// revocations is one content of a file.
type revocations struct {
	content []byte
	lists   []revocationList
}

// crlFile is a file of revocation lists, which each handshake reads again.
type crlFile struct {
	path string

	mu   sync.Mutex
	last *revocations
}

// read returns the same pointer while the content is the same.
func (f *crlFile) read() (*revocations, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	content, err := os.ReadFile(f.path)
	if err != nil {
		return nil, fmt.Errorf("failed to read the certificate revocation list: %w", err)
	}
	if f.last == nil || !bytes.Equal(content, f.last.content) {
		lists, err := parseRevocationLists(content)
		if err != nil {
			return nil, fmt.Errorf("%s is not a certificate revocation list in PEM or DER format: %w", f.path, err)
		}
		f.last = &revocations{content, lists}
	}
	return f.last, nil
}

// check refuses a chain with a revoked certificate.
func (r *revocations) check(chain []*x509.Certificate) error {
	for _, cert := range chain {
		var issuer pkix.RDNSequence
		_, err := asn1.Unmarshal(cert.RawIssuer, &issuer)
		if err != nil {
			return err
		}
		// Serial numbers are unique only for one issuer. Without a list of that issuer, any list counts, as in etcd.
		name := issuer.String()
		hasOwn := slices.ContainsFunc(r.lists, func(l revocationList) bool { return l.issuer == name })
		for _, l := range r.lists {
			if l.serials[cert.SerialNumber.String()] && (l.issuer == name || !hasOwn) {
				return fmt.Errorf("certificate serial %x revoked", cert.SerialNumber)
			}
		}
	}
	return nil
}

// parseRevocationLists takes one list in DER format, or any number in PEM format.
func parseRevocationLists(content []byte) (lists []revocationList, err error) {
	begun := bytes.Count(content, []byte("-----BEGIN X509 CRL"))
	if begun == 0 {
		l, err := parseRevocationList(content)
		return []revocationList{l}, err
	}
	for block, rest := pem.Decode(content); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "X509 CRL" {
			continue
		}
		l, err := parseRevocationList(block.Bytes)
		if err != nil {
			return nil, err
		}
		lists = append(lists, l)
	}
	if len(lists) < begun { // pem.Decode skips incomplete blocks
		return nil, errors.New("a PEM block is incomplete")
	}
	return lists, nil
}

func parseRevocationList(der []byte) (revocationList, error) {
	//lint:ignore SA1019 Its successor refuses version 1, which OpenSSL writes unless it is told to number its lists.
	crl, err := x509.ParseDERCRL(der)
	if err != nil {
		return revocationList{}, errors.New("it is damaged, or holds something else") // the parser's text lists ASN.1 tags
	}
	l := revocationList{issuer: crl.TBSCertList.Issuer.String(), serials: map[string]bool{}}
	for _, revoked := range crl.TBSCertList.RevokedCertificates {
		l.serials[revoked.SerialNumber.String()] = true
	}
	return l, nil
}
