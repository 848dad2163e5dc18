package doctor

import "braid/cmd/internal/server/diagnose/doctor/doctorpb"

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
