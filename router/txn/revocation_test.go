package txn

import (
	"errors"
	"slices"
	"testing"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// leaseRegions has the records of leases 1 and 2 in its first region.
var leaseRegions = []pdpb.Descriptor{
	{ID: 3, Span: mvcc.Span{End: []byte("\xff1")}},
	{ID: 2, Span: mvcc.Span{Start: []byte("\xff1"), End: []byte("\xff2")}},
	{ID: 1, Span: mvcc.Span{Start: []byte("\xff2")}},
}

// planned returns a revocation of leases 1 and 2 that lists one deletion.
func planned(t *testing.T, records LeaseRecords) (*Revocation, []RevocationPart) {
	t.Helper()
	v := &Revocation{Leases: []regionpb.LeaseLeft{{ID: 1, Grant: 5}, {ID: 2}}, Term: 9}
	v.ListFull = func(effects, _ int) bool { return effects >= 1 }
	parts, err := v.Plan(func(s mvcc.Span) []pdpb.Descriptor {
		return slices.DeleteFunc(slices.Clone(leaseRegions), func(d pdpb.Descriptor) bool { return s.Intersect(d.Span).Empty() })
	}, records)
	if err != nil {
		t.Fatal(err)
	}
	return v, parts
}

func TestRevocationRecheck(t *testing.T) {
	last, all := []mvcc.Span{leaseRegions[2].Span}, []mvcc.Span{{}}
	for name, tc := range map[string]struct {
		before []mvcc.Span
		after  LeaseRecords
		parts  int
		want   error
	}{
		"unchanged":          {last, LeaseRecords{1: {Grant: 5, Spans: last}}, 2, nil},
		"span was split":     {all, LeaseRecords{1: {Grant: 5, Spans: all}}, 3, nil},
		"registered in gap":  {last, LeaseRecords{1: {Grant: 5, Spans: all}}, 2, ErrStalePlan},
		"lease never locked": {last, LeaseRecords{2: {Grant: 6}}, 2, ErrStalePlan},
		"granted again":      {last, LeaseRecords{1: {Grant: 6}}, 2, regionpb.ErrorOf(regionpb.LeaseNotFound)},
	} {
		v, parts := planned(t, LeaseRecords{1: {Grant: 5, Spans: tc.before}})
		if len(parts) != tc.parts || parts[0].Region.ID != 3 || parts[0].Term != 9 || parts[1].Term != 0 {
			t.Errorf("%s: planned %+v", name, parts)
		}
		if err := v.Recheck(tc.after); !errors.Is(err, tc.want) {
			t.Errorf("%s: got %v, want %v", name, err, tc.want)
		}
	}
}

func TestRevocationCountsKeysOfOneLeaseOnly(t *testing.T) {
	records := LeaseRecords{1: {Grant: 5}, 2: {Grant: 6}}
	v, _ := planned(t, records)
	decide := func() error {
		err := v.Recheck(records)
		for key := byte('a'); key <= 'c' && err == nil; key++ {
			_, err = v.Delete(0, 1, []byte{key})
		}
		return err
	}
	if err := decide(); !errors.Is(err, regionpb.ErrorOf(regionpb.TooLarge)) {
		t.Errorf("two leases: got %v, want TooLarge", err)
	}
	delete(records, 2)
	if err := decide(); err != nil {
		t.Fatal(err)
	}
	if fx := v.Effects(); len(fx) != 2 || fx[0].Bulk() || string(fx[1].Key) != "b" || fx[1].Events() != 2 {
		t.Errorf("got %+v, want a listed and two keys counted from b", fx)
	}
}

func TestRevocationWithoutAGrantIgnoresEarlierRecords(t *testing.T) {
	v, _ := planned(t, LeaseRecords{2: {Grant: 6}})
	// A deposed leader grants the lock, and the id has been granted again since.
	if !v.Granted([]regionpb.LockGrant{{Whole: true, Records: []regionpb.Lease{{ID: 2, Record: &regionpb.LeaseRecord{Grant: 6}}}}}) {
		t.Fatal("the grant does not suffice")
	}
	if err := v.Recheck(LeaseRecords{2: {Grant: 7}}); err != nil {
		t.Errorf("the next attempt: %v", err)
	}
}
