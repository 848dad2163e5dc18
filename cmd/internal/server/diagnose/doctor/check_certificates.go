package doctor

import (
	"fmt"
	"time"

	"braid/cmd/internal/base/trust"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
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
		switch {
		case c.SecondsLeft >= 0:
		case c.Flag == trust.GeneratedFlag:
			when = fmt.Sprintf("expired %v ago; clients that verify it cannot connect, and a start without the file makes a new one", -left)
			f.Summary = "a certificate of " + name(m) + " has expired"
		default:
			when = fmt.Sprintf("expired %v ago; open connections continue, but new ones fail", -left)
			f.Severity, f.Summary = Critical, "a certificate of "+name(m)+" has expired"
		}
		f.Evidence = append(f.Evidence, fmt.Sprintf("--%s %s %s", Printable(c.Flag), Printable(c.Path), when))
	}
	return f
}
