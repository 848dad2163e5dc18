package leasesvc

import (
	"testing"

	"braid/region/regionpb"
)

func TestOnlyLeasesInDoubtWait(t *testing.T) {
	const region, term = 2, 3
	c := New(Options{})
	c.SetInDoubt(region, []int64{1})
	c.Lead(region, term)
	c.Loaded(region, term, 1, &regionpb.LeaseRecord{TTL: 5}, 0)
	c.Loaded(region, term, 2, &regionpb.LeaseRecord{TTL: 5}, 0)
	c.LoadedAll(region, term)
	c.Confirmed(region, term, 0)
	expect := func(id int64, want Outcome) {
		t.Helper()
		renewal, _, _ := c.Renew(region, id, 0)
		if query, _ := c.Remaining(region, id, 0); renewal != want || query != want {
			t.Errorf("lease %d: a renewal has outcome %d and a query %d, want %d", id, renewal, query, want)
		}
	}
	expect(1, Wait)
	expect(2, Renewed)
	c.SetInDoubt(region, nil)
	expect(1, Renewed)
}
