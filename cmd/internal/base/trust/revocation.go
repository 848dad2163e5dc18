package trust

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"
)

// revocationList is the serial numbers that one CA has revoked.
type revocationList struct {
	issuer   string
	serials  map[string]bool
	signedBy func(*x509.Certificate) bool
}

// revocations is the content of a file of revocation lists.
type revocations struct{ lists []revocationList }

// check refuses presented certificates of which one is revoked. The verified chains and the CAs, which may be nil,
// tell who issued the lists. A nil receiver revokes nothing.
func (r *revocations) check(presented []*x509.Certificate, verified [][]*x509.Certificate, cas *authorities) error {
	if r == nil {
		return nil
	}
	for _, cert := range presented {
		for _, l := range r.lists {
			if l.serials[cert.SerialNumber.String()] && r.covers(l, cert, append(slices.Concat(verified...), cas.certificates()...)) {
				return fmt.Errorf("certificate serial %x revoked", cert.SerialNumber)
			}
		}
	}
	return nil
}

// covers reports whether a list applies to a certificate. Serial numbers are unique only for one issuer (RFC 5280).
func (r *revocations) covers(l revocationList, cert *x509.Certificate, known []*x509.Certificate) bool {
	named := false
	for _, ca := range known {
		if nameOf(ca.RawSubject) != l.issuer {
			continue
		}
		if l.signedBy(ca) { // a CA's successor often has the same name
			return issued(ca, cert)
		}
		named = true
	}
	issuer := nameOf(cert.RawIssuer)
	// As in etcd, the list of an unknown CA applies to every certificate, unless that one's issuer has its own list.
	hasOwn := slices.ContainsFunc(r.lists, func(other revocationList) bool { return other.issuer == issuer })
	return l.issuer == issuer || !named && !hasOwn
}

// nameOf writes a distinguished name so that its encoding makes no difference.
func nameOf(der []byte) string {
	var name pkix.RDNSequence
	if _, err := asn1.Unmarshal(der, &name); err != nil {
		return string(der)
	}
	return name.String()
}

// parseRevocations takes one list in DER format, or any number in PEM format. Its errors follow the file's name.
func parseRevocations(content []byte) (*revocations, error) {
	encoded := [][]byte{content}
	if bytes.Contains(PlainPEM(content), []byte("-----BEGIN X509 CRL")) {
		blocks, err := decodePEM(content)
		if err != nil {
			return nil, err
		}
		encoded = nil
		for _, block := range blocks {
			if block.Type == "X509 CRL" {
				encoded = append(encoded, block.Bytes)
			}
		}
	}
	r := &revocations{}
	for _, der := range encoded {
		l, err := parseRevocationList(der)
		if err != nil {
			return nil, err
		}
		r.lists = append(r.lists, l)
	}
	return r, nil
}

func parseRevocationList(der []byte) (revocationList, error) {
	//lint:ignore SA1019 Its successor refuses version 1, which OpenSSL writes unless it is told to number its lists.
	crl, err := x509.ParseDERCRL(der)
	if err != nil {
		return revocationList{}, errors.New("is damaged, or holds no list in PEM or DER format") // the parser's text lists ASN.1 tags
	}
	l := revocationList{issuer: crl.TBSCertList.Issuer.String(), serials: map[string]bool{}}
	l.signedBy = func(ca *x509.Certificate) bool {
		//lint:ignore SA1019 It belongs to ParseDERCRL.
		return ca.CheckCRLSignature(crl) == nil
	}
	for _, revoked := range crl.TBSCertList.RevokedCertificates {
		l.serials[revoked.SerialNumber.String()] = true
	}
	return l, nil
}
