package doctor

import (
	"strings"
	"testing"
)

func TestFaultyLastChoiceNamesTheCause(t *testing.T) {
	const left = "braid_probation_remaining_seconds"
	for want, values := range map[string]map[string]float64{
		"has crashed repeatedly":                 {left + `{cause="restarts"}`: 60, left + `{cause="slow"}`: 0},
		"could not get its entries to a quorum":  {left + `{cause="restarts"}`: 0, left + `{cause="blocked"}`: 60},
		"with round trips of 80 ms":              {left + `{cause="slow"}`: 60, "braid_probation_round_trip_seconds": 0.08},
		"to reach than the other members":        {left + `{cause="slow"}`: 60, "braid_probation_round_trip_seconds": 0.0001},
		"slower to reach than the other members": {left + `{cause="slow"}`: 60},
	} {
		s := healthy()
		s.node(2).Values = values
		f := faultyLastChoice(s.Members[1])
		if f == nil || !strings.HasSuffix(f.Summary, want) || !strings.Contains(f.Evidence[0], "another 1m0s") {
			t.Errorf("%v: got %+v, want %q", values, f, want)
		}
	}
}

func TestFaultyLastChoiceSaysWhyLeadershipMovedAgain(t *testing.T) {
	for undone := range 2 {
		s := healthy()
		s.node(2).Values = map[string]float64{`braid_probation_remaining_seconds{cause="slow"}`: 60, "braid_last_choice_transfer_undone": float64(undone)}
		evidence := strings.Join(faultyLastChoice(s.Members[1]).Evidence, "\n")
		if strings.Count(evidence, "passed on the leadership") != undone {
			t.Errorf("with %d undone transfers, the evidence is\n%s", undone, evidence)
		}
	}
}
