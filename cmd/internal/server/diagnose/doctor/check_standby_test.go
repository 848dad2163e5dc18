package doctor

import (
	"testing"

	"braid/cmd/internal/rpc/standbypb"
)

func TestStandby(t *testing.T) {
	type want struct{ summary, code string }
	state := func(phase standbypb.Phase) *standbypb.State {
		return &standbypb.State{Phase: phase, Loaded: phase != standbypb.Phase_LOADING}
	}
	switched := func(phase standbypb.Phase) *standbypb.State {
		return &standbypb.State{Phase: phase, Loaded: true, ClientsSwitched: true, Forced: phase == standbypb.Phase_FORCING}
	}
	for report, want := range map[*standbypb.StatusResponse]want{
		{State: state(standbypb.Phase_LOADING), Step: "downloading", DoneBytes: 1, TotalBytes: 4, LagSeconds: 99}: {"downloading, 25%", "standby-refuses-clients"},
		{State: state(standbypb.Phase_LOADING), Problem: "refused"}:                                               {"loading", "standby-refuses-clients" + "standby-lagging"},
		{State: state(standbypb.Phase_FOLLOWING), LagSeconds: 0.25}:                                               {"0.2 s behind", ""},
		{State: state(standbypb.Phase_FOLLOWING), LagSeconds: 31}:                                                 {"31.0 s behind", "standby-lagging"},
		{State: state(standbypb.Phase_CUTOVER)}:                                                                   {"cutover", "standby-cutover"},
		{State: state(standbypb.Phase_FAILED), Problem: "compacted"}:                                              {"failed", "standby-failed"},
		{State: state(standbypb.Phase_PROMOTED), LagSeconds: 99}:                                                  {},

		{State: state(standbypb.Phase_FOLLOWING), UsersOutdated: true}: {"0.0 s behind", "standby-refuses-clients"},

		{State: switched(standbypb.Phase_FOLLOWING)}: {"0.0 s behind", "standby-clients-switched"},
		{State: switched(standbypb.Phase_FAILED)}:    {"failed", "standby-failed" + "standby-clients-switched"},
		{State: switched(standbypb.Phase_CUTOVER)}:   {"cutover", "standby-cutover"},
		{State: switched(standbypb.Phase_FORCING)}:   {"forcing", ""},
		{State: switched(standbypb.Phase_PROMOTED)}:  {},
	} {
		s := healthy()
		for _, m := range s.Members {
			m.Report.Standby = report
		}
		d, summary, code := Diagnose(s.Survey), "", ""
		if d.Standby != nil {
			summary = d.Standby.Summary
		}
		for _, f := range d.Findings {
			code += f.Code
		}
		if summary != want.summary || code != want.code {
			t.Errorf("%v: %q with %q, want %v", report, summary, code, want)
		}
	}
}
