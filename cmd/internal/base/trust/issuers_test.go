package trust

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"slices"
	"testing"
	"time"
)

// numbered is like certify, with a serial number and a key of its own.
func numbered(t *testing.T, name string, serial int64, issuer *testCertificate) *testCertificate {
	_, key, err := ed25519.GenerateKey(nil)
	must(t, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, SerialNumber: big.NewInt(serial), NotAfter: time.Now().Add(day),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	issuer = cmp.Or(issuer, &testCertificate{template, key})
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.Certificate, key.Public(), issuer.key)
	must(t, err)
	cert, err := x509.ParseCertificate(der)
	must(t, err)
	return &testCertificate{cert, key}
}

func TestListAppliesToWhatItsIssuerSigned(t *testing.T) {
	root := numbered(t, "root", 1, nil)
	middle := numbered(t, "middle", 2, root)
	leaf := numbered(t, "leaf", 3, middle)
	other, namesake, unknown := numbered(t, "other", 1, nil), numbered(t, "middle", 4, root), numbered(t, "unknown", 1, nil)
	presented := []*x509.Certificate{leaf.Certificate, middle.Certificate}
	verified := [][]*x509.Certificate{{leaf.Certificate, middle.Certificate, root.Certificate}}
	cas := &authorities{list: []*x509.Certificate{root.Certificate, other.Certificate, namesake.Certificate}}
	for name, c := range map[string]struct {
		issuer  *testCertificate
		serial  int64
		revoked bool
	}{
		"the leaf":                             {middle, 3, true},
		"the intermediate":                     {root, 2, true},
		"the intermediate's number, by itself": {middle, 2, false},
		"the leaf's number, by the root":       {root, 3, false},
		"another CA of the file":               {other, 3, false},
		"a CA with the same name":              {namesake, 3, false},
		"the same name, and an unknown key":    {numbered(t, "middle", 5, root), 3, true},
		"an unknown CA, as in etcd":            {unknown, 3, true},
	} {
		der, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
			Number: big.NewInt(1), RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: big.NewInt(c.serial), RevocationTime: time.Now()}},
		}, c.issuer.Certificate, c.issuer.key)
		must(t, err)
		for _, content := range [][]byte{der, slices.Concat(byteOrderMark, crlPEM(der))} {
			lists, err := parseRevocations(content)
			must(t, err)
			if err := lists.check(presented, verified, cas); (err != nil) != c.revoked {
				t.Errorf("%s: got %v", name, err)
			}
		}
	}
}
