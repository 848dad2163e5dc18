package survey

import (
	"strings"
	"time"

	"braid/cmd/internal/base/trust"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// casBytesMax keeps a bundle of all public CAs out of a report. It allows some forty certificates.
const casBytesMax = 64 << 10

func reportCertificates(r *doctorpb.NodeReport, certificates trust.Certificates) {
	for _, cert := range certificates.Read() {
		if cert.Expiring(time.Now()) {
			r.ExpiringCertificates = append(r.ExpiringCertificates, &doctorpb.Certificate{
				Flag: cert.Flag, Path: strings.ToValidUTF8(cert.Path, "?"), SecondsLeft: time.Until(cert.NotAfter).Seconds(),
			})
		}
	}
	for _, p := range certificates.Loaded.Problems() {
		r.UnusableTlsFiles = append(r.UnusableTlsFiles, &doctorpb.UnusableFile{Error: strings.ToValidUTF8(p.Err.Error(), "?"), Refusing: p.Refusing})
	}
	chains, cas := certificates.Peer()
	if len(cas) > casBytesMax {
		cas = nil
	}
	r.PeerTrust = &doctorpb.PeerTrust{Chains: chains, Cas: cas}
}
