package doctor

import (
	"slices"
	"strings"
	"testing"

	"braid/cmd/internal/diagnose/doctor/doctorpb"
)

// The doctor may reach two generations that cannot reach each other. Older releases name no generation.
func TestEndpointsOfTwoGenerations(t *testing.T) {
	survey := func(node, generation string) *doctorpb.Survey {
		return &doctorpb.Survey{Generation: generation, Members: []*doctorpb.Member{{Name: node, Report: &doctorpb.NodeReport{}}}}
	}
	for other, want := range map[string]bool{"first": false, "": false, "second": true} {
		merged, err := Merge([]*doctorpb.Survey{survey("n1", "first"), survey("n2", other)})
		if err == nil {
			merged, err = Merge([]*doctorpb.Survey{merged}) // as after asking the missing members
		}
		if err != nil {
			t.Fatal(err)
		}
		findings := NewCluster(merged).generations()
		got := slices.ContainsFunc(findings, func(f Finding) bool {
			return f.Severity == Critical && strings.Contains(strings.Join(f.Evidence, "\n"), "n2")
		})
		if got != want {
			t.Errorf("beside generation %q: %+v", other, findings)
		}
	}
}
