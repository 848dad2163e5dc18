package doctor

import (
	"fmt"
	"time"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// auditLossAge is how long a loss stays a finding. It is the range of the alert BraidAuditRecordsDropped.
const auditLossAge = time.Hour

func droppedAuditRecords(m *doctorpb.Member) *Finding {
	loss := m.Report.AuditLoss
	age := time.Duration(loss.GetAgeSeconds()) * time.Second
	if loss == nil || age > auditLossAge {
		return nil
	}
	return &Finding{
		Code: "audit-records-dropped", Severity: Warning, Area: Disk, Summary: "the audit log of " + name(m) + " is incomplete",
		Evidence: []string{fmt.Sprintf("the node has dropped %s since its start, the last %v ago", Count(int(loss.Records), "audit record"), age)},
		Next: []Step{
			{`Search the node's log for "failed to write the audit log", remove the cause, and see that the count stops.`, metrics(m, "^braid_audit")},
			checkDevice(m),
		},
	}
}
