package doctor

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"strings"
	"testing"

	pb "braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// certificate is signed by the CA with a letter's key. All CAs have one name, as after a usual rotation.
func certificate(subject string, key, issuer byte) []byte {
	keyOf := func(letter byte) ed25519.PrivateKey { return ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%32c", letter)) }
	template := &x509.Certificate{Subject: pkix.Name{CommonName: subject}}
	der, err := x509.CreateCertificate(rand.Reader, template, &x509.Certificate{Subject: pkix.Name{CommonName: "ca"}}, keyOf(key).Public(), keyOf(issuer))
	if err != nil {
		panic(err)
	}
	return der
}

// certify gives each member the issuers of its certificates and, after a colon, the CAs that it trusts.
func (s fixture) certify(members ...string) {
	for i, text := range members {
		issuers, cas, _ := strings.Cut(text, ":")
		report := &pb.PeerTrust{}
		for _, issuer := range []byte(issuers) {
			report.Chains = append(report.Chains, certificate("member", 'm', issuer))
		}
		for _, ca := range []byte(cas) {
			report.Cas = append(report.Cas, certificate("ca", ca, ca)...)
		}
		s.Members[i].Report.PeerTrust = report
	}
}

func TestUntrustedMembers(t *testing.T) {
	for _, tc := range []struct{ name, members, want string }{
		{"both CAs are trusted", "b:ab b:ab a:ab", ""},
		{"rotated", "b:b b:ab b:b", ""},
		{"old certificate", "b:b b:b a:b", "n3"},
		{"one member has removed the CA", "b:b b:ab a:ab", "n3"},
		{"old client certificate", "b:b b:b ba:b", "n3"},
		{"one member lacks the CA of all", "a:ab a:b a:ab", "n2"},
		{"no certificate was replaced", "a:b a:b a:b", "n1 n2 n3"},
		{"each lists only the others", "a:bc b:ac c:ab", ""},
		{"unknown CAs", "a: b: c:", ""},
		{"members of an older release", "a:b", ""},
	} {
		s := healthy()
		s.certify(strings.Fields(tc.members)...)
		var got []string
		for _, f := range NewCluster(s.Survey).untrustedMembers() {
			got = append(got, f.Node)
		}
		if strings.Join(got, " ") != tc.want {
			t.Errorf("%s: got %v, want %q", tc.name, got, tc.want)
		}
	}
}
