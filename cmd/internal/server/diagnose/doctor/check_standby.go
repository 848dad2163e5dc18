package doctor

import (
	"cmp"
	"fmt"
	"slices"

	"braid/cmd/internal/rpc/standbypb"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// standbyLagSecondsMax is the lag from which a standby is reported. A healthy one lags by less than a second.
const standbyLagSecondsMax = 30

// Standby is the state of a cluster that follows a source.
type Standby struct {
	Phase        string  `json:"phase"`
	LagSeconds   float64 `json:"lagSeconds"`
	LagRevisions int64   `json:"lagRevisions"`
	// Summary is the phase, with the progress of the load or the lag.
	Summary string `json:"summary"`
}

// StandbyStatus prefers the leader's, since the others repeat it. It is nil if the cluster is writable.
func (c *Cluster) StandbyStatus() *standbypb.StatusResponse {
	report := c.newest().GetStandby()
	if len(c.Regions) == 1 {
		leader, _ := c.Leader(c.Regions[0])
		for _, m := range c.reporters {
			if m.Id == leader {
				report = m.Report.Standby
			}
		}
	}
	if report.GetState().Writable() {
		return nil
	}
	return report
}

func (c *Cluster) standby() *Standby {
	r := c.StandbyStatus()
	if r == nil {
		return nil
	}
	s := &Standby{Phase: r.State.Phase.Name(), LagSeconds: r.LagSeconds, LagRevisions: r.LagRevisions()}
	switch s.Summary = s.Phase; {
	case r.TotalBytes > 0:
		s.Summary = fmt.Sprintf("%s, %d%%", Printable(r.Step), 100*r.DoneBytes/r.TotalBytes)
	case r.State.Phase == standbypb.Phase_FOLLOWING:
		s.Summary = fmt.Sprintf("%.1f s behind", r.LagSeconds)
	}
	return s
}

func (c *Cluster) standbyFindings() []Finding {
	r := c.StandbyStatus()
	if r == nil {
		return nil
	}
	findings := c.refusingStandbyFindings(r)
	if s := r.State; s.ClientsSwitched && s.Phase != standbypb.Phase_CUTOVER && !s.Forced {
		findings = append(findings, Finding{
			Code: "standby-clients-switched", Severity: Warning, Area: Migration, Summary: "clients may still use the standby, which refuses writes",
			Evidence: []string{"a cut-over was aborted during its switch, and no switch back has been recorded"},
			Next:     []Step{{"Switch the clients back to the source, as the --switch-back-command does, and then record that.", "braid standby abort --switched-back"}},
		})
	}
	f := Finding{Code: "standby-lagging", Severity: Warning, Area: Migration, Next: []Step{{"See docs/operations/migration.md.", "braid standby status"}}}
	switch lagging := r.State.Complete() && r.LagSeconds > standbyLagSecondsMax; {
	case r.State.Phase == standbypb.Phase_FAILED:
		f.Code, f.Severity, f.Summary = "standby-failed", Critical, "the standby has stopped following its source for good"
		f.Next[0].Advice = "Start a new standby on empty data directories."
	case r.State.Phase == standbypb.Phase_CUTOVER:
		f.Code, f.Summary = "standby-cutover", "a cut-over is running, so the source refuses writes"
		f.Next = []Step{{"If no promote command is running, let the source serve again.", "braid standby abort"}}
	case lagging:
		f.Summary = fmt.Sprintf("the standby is %v behind its source", duration(r.LagSeconds))
	case r.Problem != "":
		f.Summary = "the standby cannot follow its source"
	default:
		return findings
	}
	if r.Problem != "" {
		f.Evidence = append(f.Evidence, Printable(r.Problem))
	}
	position := fmt.Sprintf("it is at revision %d", r.Revision)
	if lag := r.LagRevisions(); lag > 0 {
		position += ", and lacks at least " + Count(int(lag), "revision")
	}
	f.Evidence = append(f.Evidence, position)
	return append(findings, f)
}

// refusingStandbyFindings explains why a standby's /health fails. Each member judges its users by its own poll.
func (c *Cluster) refusingStandbyFindings(r *standbypb.StatusResponse) []Finding {
	f := Finding{Code: "standby-refuses-clients", Severity: Warning, Area: Migration}
	if !r.State.Complete() {
		f.Summary = "the standby refuses all clients, because it has not loaded its source's data"
		f.Evidence = []string{"/health fails until the load is complete"}
		f.Next = []Step{{"Follow the load.", "braid standby status"}}
		return []Finding{f}
	}
	for _, m := range c.reporters {
		if status := m.Report.Standby; status.GetUsersOutdated() {
			f.Evidence = append(f.Evidence, name(m)+": "+Printable(cmp.Or(status.Problem, "it is still copying or confirming them")))
		}
	}
	if len(f.Evidence) == 0 {
		return nil
	}
	f.Summary = "members that lack the source's current users refuse all clients, unless they have --standby-accept-outdated-users"
	f.Next = []Step{{"Ask those members. Their --standby-user or --standby-cert needs the root role on the source.", "braid standby status"}}
	return []Finding{f}
}

// isFence reports whether an alarm is that of a standby's cut-over, which names an id that no member has.
func (c *Cluster) isFence(a *doctorpb.Alarm) bool {
	return a.Type == "CORRUPT" && !slices.ContainsFunc(c.members, func(m *doctorpb.Member) bool { return m.Id == a.Member })
}

func fenceFinding(a *doctorpb.Alarm) Finding {
	return Finding{
		Code: "fenced", Severity: Critical, Area: Migration, Summary: "the cluster is fenced by a standby's cut-over: writes are refused",
		Evidence: []string{
			fmt.Sprintf("the CORRUPT alarm names %x, which is not a member", a.Member),
			"do not lift it: if the standby was promoted, both clusters would take writes",
		},
		Next: []Step{
			{"Ask the standby. If it is promoted, send the clients there and stop this cluster for good.", "braid standby status --endpoints STANDBY"},
			{"If it is not, let it lift its own fence. If there never was a standby, the alarm is that of a removed member; see docs/operations/corruption.md.",
				"braid standby abort --endpoints STANDBY"},
		},
	}
}
