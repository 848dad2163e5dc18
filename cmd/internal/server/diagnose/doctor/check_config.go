package doctor

import (
	"maps"
	"slices"
	"strings"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

var misreadCount = declare("braid_config_misread_settings")

// misreadSettings reports a member whose configuration could not have founded a cluster.
func misreadSettings(m *doctorpb.Member) *Finding {
	count, known := misreadCount.of(m)
	if !known || count == 0 {
		return nil
	}
	return &Finding{
		Code: "misread-settings", Severity: Warning, Area: Raft, Summary: name(m) + " runs with a configuration that it has not wholly understood",
		Evidence: []string{"it has ignored or may have misread " + Count(int(count), "setting")},
		Next: []Step{
			{"Read the warnings at the start of the log on " + name(m) + ".", "journalctl -u braid | grep -E 'is ignored|counts as a part'"},
			{"Correct the configuration so that it names the data directory in use, and restart the member.", "systemctl restart braid"},
		},
	}
}

// unequalSettings has a finding for each flag that must be equal and is not. A member that does not report a flag
// differs from nobody.
func (c *Cluster) unequalSettings() (findings []Finding) {
	holders := map[string]map[string][]string{} // the members' names, by flag and value
	for _, m := range c.reporters {
		for flag, value := range m.Report.SharedSettings {
			if holders[flag] == nil {
				holders[flag] = map[string][]string{}
			}
			holders[flag][value] = append(holders[flag][value], name(m))
		}
	}
	if !c.SingleGroup {
		delete(holders, "single-group") // it no longer counts after a conversion
	}
	for _, flag := range slices.Sorted(maps.Keys(holders)) {
		if len(holders[flag]) == 1 {
			continue
		}
		f := Finding{
			Code: "settings-differ", Severity: Warning, Area: Placement, Summary: "--" + Printable(flag) + " must be the same on all members, and is not",
			Next: []Step{{"Correct the members that differ, and restart each when it is ok to stop.", "braid store ok-to-stop MEMBER --wait"}},
		}
		for _, value := range slices.Sorted(maps.Keys(holders[flag])) {
			f.Evidence = append(f.Evidence, Printable(value)+" on "+strings.Join(holders[flag][value], ", "))
		}
		findings = append(findings, f)
	}
	return findings
}
