package doctor

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"

	"braid/cmd/internal/base/trust"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

func unusableTLSFiles(m *doctorpb.Member) *Finding {
	files := m.Report.UnusableTlsFiles
	if len(files) == 0 {
		return nil
	}
	f := &Finding{
		Code: "certificate-file", Severity: Warning, Area: Raft, Summary: "a TLS file of " + name(m) + " is unusable, and would stop its next start",
		Next: []Step{{"On " + name(m) + ", correct the file before any restart. A certificate and its key must show the same public key.", "openssl x509 -noout -subject -pubkey -in CERT_FILE; openssl pkey -pubout -in KEY_FILE"}},
	}
	for _, file := range files {
		effect := "new connections use the previous content"
		if file.Refusing {
			f.Severity, effect = Critical, "new connections with a certificate are refused"
		}
		f.Evidence = append(f.Evidence, Printable(file.Error)+"; "+effect)
	}
	return f
}

// distrust says that a handshake would fail, because the verifier's CAs did not issue the holder's certificate.
type distrust struct {
	holder, verifier *doctorpb.Member
	issuer           string
	atFault          *doctorpb.Member
}

// distrusts compares each member's certificates with the CAs of the others. It blames the verifier if that refuses more
// members than refuse the holder. The members that are never blamed all trust each other.
func (c *Cluster) distrusts() (list []distrust) {
	// Most members have the same CAs, and a signature takes long to verify.
	var bundles []string
	verifiers := map[string][]*doctorpb.Member{}
	for _, m := range c.reporters {
		der := string(m.Report.PeerTrust.GetCas())
		if verifiers[der] == nil {
			bundles = append(bundles, der)
		}
		verifiers[der] = append(verifiers[der], m)
	}
	refuses, refusedBy := map[uint64]int{}, map[uint64]int{}
	for _, der := range bundles {
		cas, err := x509.ParseCertificates([]byte(der))
		if err != nil || len(cas) == 0 { // unknown
			continue
		}
		for _, holder := range c.reporters {
			leaf := untrustedLeaf(holder, cas)
			for _, verifier := range verifiers[der] {
				if leaf != nil && verifier != holder {
					list = append(list, distrust{holder: holder, verifier: verifier, issuer: leaf.Issuer.String(), atFault: holder})
					refuses[verifier.Id]++
					refusedBy[holder.Id]++
				}
			}
		}
	}
	for i, d := range list {
		if refuses[d.verifier.Id] > refusedBy[d.holder.Id] {
			list[i].atFault = d.verifier
		}
	}
	return list
}

// untrustedLeaf returns nil unless one of a member's certificates is known not to come from the CAs.
func untrustedLeaf(m *doctorpb.Member, cas []*x509.Certificate) *x509.Certificate {
	for _, der := range m.Report.PeerTrust.GetChains() {
		chain, err := x509.ParseCertificates(der)
		if err == nil && len(chain) > 0 && !trust.Trusts(cas, chain) {
			return chain[0]
		}
	}
	return nil
}

// Untrusted returns the members whose certificates or CAs would keep them from connecting to a peer again.
func (c *Cluster) Untrusted() map[uint64]bool {
	ids := map[uint64]bool{}
	for _, d := range c.distrusts() {
		ids[d.atFault.Id] = true
	}
	return ids
}

func (c *Cluster) untrustedMembers() []Finding {
	all := c.distrusts()
	return c.perNode(func(m *doctorpb.Member) *Finding {
		var verifiers, holders []string
		var issuer string
		for _, d := range all {
			switch {
			case d.atFault != m:
			case d.holder == m:
				verifiers, issuer = append(verifiers, name(d.verifier)), d.issuer
			default:
				holders = append(holders, name(d.holder))
			}
		}
		if len(verifiers)+len(holders) == 0 {
			return nil
		}
		f := &Finding{Code: "certificate-untrusted", Severity: Warning, Area: Raft, Summary: name(m) + " does not trust the certificates of its peers"}
		if len(verifiers) > 0 {
			slices.Sort(verifiers)
			f.Summary = "the certificate of " + name(m) + " is not trusted by its peers"
			f.Evidence = append(f.Evidence, fmt.Sprintf("its issuer (%s) is missing from --peer-trusted-ca-file of %s", Printable(issuer), strings.Join(verifiers, ", ")))
		}
		if len(holders) > 0 {
			f.Evidence = append(f.Evidence, "its --peer-trusted-ca-file lacks the issuers of "+strings.Join(holders, ", "))
		}
		f.Evidence = append(f.Evidence, "open connections continue, but new ones fail, so a restart of either side can cut "+name(m)+" off")
		f.Next = []Step{{"Restart no member yet. Add the missing CA to those files, or replace the certificate, until this finding ends.", "openssl verify -CAfile CA_FILE -untrusted CERT_FILE CERT_FILE"}}
		return f
	})
}
