package restore

import (
	"testing"

	"braid/cmd/internal/base/disk/datadir"
)

func TestNumberOfReplicas(t *testing.T) {
	for _, tt := range []struct {
		members, flag, recorded int
		singleGroup             bool
		want, wantShares        int
	}{
		{members: 3, recorded: 3, want: 3},
		{members: 5, recorded: 3, want: 3},
		{members: 6, recorded: 3, want: 3, wantShares: 3},
		{members: 6, recorded: 3, singleGroup: true, want: 3},
		{members: 7, recorded: 7, want: 7},
		{members: 8, recorded: 7, want: 7, wantShares: 7},
		{members: 4, flag: 3, recorded: 7, want: 3, wantShares: 3},
		{members: 5},
		{members: 6, wantShares: 5},
	} {
		o := Options{Replicas: tt.flag, SingleGroup: tt.singleGroup, Cluster: &datadir.InitialCluster{Founders: foundersOf(tt.members)}}
		var res Result
		check(t, res.chooseReplicas(o, tt.recorded))
		if shares := res.shareReplicas(o); res.RegionReplicas != tt.want || shares != tt.wantShares {
			t.Errorf("%+v: %d replicas, and shares for %d", tt, res.RegionReplicas, shares)
		}
	}
	wantError(t, new(Result).chooseReplicas(Options{}, 4), "pass --region-replicas")
}
