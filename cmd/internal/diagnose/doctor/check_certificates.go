package doctor

import (
	"fmt"
	"time"

	"braid/cmd/internal/diagnose/doctor/doctorpb"
)

func expiringCertificates(m *doctorpb.Member) *Finding {
	list := m.Report.ExpiringCertificates
	if len(list) == 0 {
		return nil
	}
	f := &Finding{
		Code: "certificate-expiry", Severity: Warning, Area: Raft, Summary: "a certificate of " + name(m) + " expires soon",
		Next: []Step{{"On " + name(m) + ", replace the file. New connections use it without a restart.", "openssl x509 -noout -enddate -in " + shellWord(list[0].Path)}},
	}
	for _, c := range list {
		left := time.Duration(c.SecondsLeft) * time.Second
		when := fmt.Sprintf("expires in %v", left)
		if c.SecondsLeft < 0 {
			when = fmt.Sprintf("expired %v ago; open connections continue, but new ones fail", -left)
			f.Severity, f.Summary = Critical, "a certificate of "+name(m)+" has expired"
		}
		f.Evidence = append(f.Evidence, fmt.Sprintf("--%s %s %s", Printable(c.Flag), Printable(c.Path), when))
	}
	return f
}
