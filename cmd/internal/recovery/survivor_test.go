package recovery

import (
	"strings"
	"testing"

	"braid/cmd/internal/corruption/repair"
	"braid/pd/pdpb"
)

func TestDivergedReplicaIsNotRecovered(t *testing.T) {
	s := newStory()
	for want, o := range map[string]Options{
		`region 2 ["","m"): no replica`:     {},
		"revision 4 of 4: x@3 z@4,":         {AcceptLoss: []pdpb.RegionID{2}},
		"revision 4 of 4: a@2 b@3 x@3 z@4,": {From: []string{s.write(t, disk{})}},
	} {
		o.Dir = s.write(t, disk{})
		store, err := repair.Open(t.Context(), repair.Config{Dir: o.Dir})
		must(t, err)
		must(t, store.MarkDiverged(span("", "m")))
		if got := recovered(t, o); !strings.Contains(got, want) {
			t.Errorf("%s\nwant %s", got, want)
		}
	}
}
