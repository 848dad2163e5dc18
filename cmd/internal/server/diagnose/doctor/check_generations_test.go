package doctor

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// The doctor may reach two generations that cannot reach each other.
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

// A member of the other generation is both a contact of n1 and an endpoint.
func TestMemberInAnotherGeneration(t *testing.T) {
	urls := []string{"unix://a", "unix://b"}
	contact := &doctorpb.Rival{Node: urls[1], Generation: "second", Superseded: true, AgeSeconds: 1}
	merged, err := Merge([]*doctorpb.Survey{
		{Generation: "first", Members: []*doctorpb.Member{
			{Id: 1, Name: "n1", Report: &doctorpb.NodeReport{Serving: true, Rivals: []*doctorpb.Rival{contact}}},
			{Id: 2, Name: "n2", PeerUrls: urls},
			{Id: 3, Name: "n3", PeerUrls: []string{"unix://c"}},
		}},
		{Generation: "second", Members: []*doctorpb.Member{{Id: 2, Name: "n2", PeerUrls: urls, Report: &doctorpb.NodeReport{}}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	c := NewCluster(merged)
	text := fmt.Sprint(c.generations(), c.membership())
	for _, once := range []string{"belongs to second", "was recovered", "lost-quorum.md#two-generations", "n2 is missing from this generation", "n3 is down", "start it"} {
		if strings.Count(text, once) != 1 {
			t.Errorf("want %q once in %s", once, text)
		}
	}
}
