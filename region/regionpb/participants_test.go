package regionpb

import (
	"slices"
	"testing"

	"braid/pd/pdpb"
)

// A store decodes a transaction's participants for each of its regions, so a copy each time would be quadratic.
func TestPreparesShareTheirParticipants(t *testing.T) {
	const attempt = 7
	// The second list must not be taken for the first, although it has its attempt and length.
	for _, last := range []RegionID{500, 501} {
		var all []RegionID
		for id := range RegionID(127) {
			all = append(all, id+1)
		}
		all = append(all, last)
		copies := map[*RegionID]bool{}
		for _, id := range all {
			entry := Entry{Term: 1, Index: 1, Prepares: []Prepared{{Attempt: attempt, Participants: all}}}
			if err := DecodeEntry(entry.Encode(), &entry); err != nil {
				t.Fatal(err)
			}
			report := pdpb.Report{Region: id, Facts: []pdpb.Fact{{Attempt: attempt, Participants: all}}}
			report = pdpb.NewDec(report.Append(nil)).Report()
			for _, list := range [][]RegionID{entry.Prepares[0].Participants, report.Facts[0].Participants} {
				if !slices.Equal(list, all) {
					t.Fatalf("decoded %v, want %v", list, all)
				}
				copies[&list[0]] = true
			}
		}
		if len(copies) != 1 {
			t.Errorf("%d regions decoded %d lists of participants, want 1", len(all), len(copies))
		}
	}
}
