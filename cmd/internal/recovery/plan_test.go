package recovery

import (
	"strings"
	"testing"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
)

func TestLeasesAreRetiredUnlessNothingIsLost(t *testing.T) {
	for name, tt := range map[string]struct {
		voters, survivors int
		plan              Plan
		lossless          bool
	}{
		"one of three":    {3, 1, Plan{}, false},
		"two of three":    {3, 2, Plan{}, true},
		"one of two":      {2, 1, Plan{}, true},
		"two of five":     {5, 2, Plan{}, false},
		"a range is late": {3, 3, Plan{Revision: 4, Newest: 5}, false},
		"a range is lost": {3, 3, Plan{Lost: make([]Range, 1)}, false},
	} {
		r := &Recovery{directory: &order.Directory{Cluster: &pdpb.Cluster{}}}
		for i := range tt.voters {
			id := raftid.StoreID(i + 1)
			r.directory.Cluster.PD.Peers = append(r.directory.Cluster.PD.Peers, pdpb.Peer{Store: id, Role: pdpb.Voter})
			if i < tt.survivors {
				s := &survivor{}
				s.identity.StoreID = id
				r.survivors = append(r.survivors, s)
			}
		}
		tt.plan.Lossless = r.losesNothing(&tt.plan)
		if tt.plan.Lossless != tt.lossless || strings.Contains(tt.plan.String(), LeaseNotice) == tt.lossless {
			t.Errorf("%s: lossless is %t in:\n%s", name, tt.plan.Lossless, &tt.plan)
		}
	}
}
