package placement

import "testing"

func TestMayCampaign(t *testing.T) {
	for _, tc := range []struct {
		name     string
		previous LeaderlessTerms
		term     uint64
		want     bool
	}{
		{"first check after a restart", nil, 7, true},
		{"new region", LeaderlessTerms{}, 1, true},
		{"leadership transfer", LeaderlessTerms{}, 3, false},
		{"running election", LeaderlessTerms{2: 3}, 4, false},
		{"failed election", LeaderlessTerms{2: 4}, 4, true},
	} {
		if got := tc.previous.MayCampaign(2, tc.term); got != tc.want {
			t.Errorf("%s: got %v, want %v", tc.name, got, tc.want)
		}
	}
}
