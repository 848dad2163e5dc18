package router_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/routertest"
)

// received is what an export gave, and how often it began.
type received struct {
	begun  int
	rev    mvcc.Revision
	kvs    []mvcc.Version
	leases map[int64]int64 // to what is left
	ended  []int64         // what is left of each lease that had no record
}

func (r *received) Begin(rev mvcc.Revision) error {
	*r = received{begun: r.begun + 1, rev: rev, leases: map[int64]int64{}}
	return nil
}

func (r *received) Key(v *mvcc.Version) error {
	r.kvs = append(r.kvs, *v)
	return nil
}

func (r *received) exportFrom(t *testing.T, from *router.Router) error {
	return from.Export(t.Context(), r, router.ExportOptions{PageTimeout: time.Minute, Begin: r.Begin})
}

var errTwice = errors.New("a lease came twice")

func (r *received) Lease(id int64, rec regionpb.LeaseRecord) error {
	if rec.TTL == 0 {
		r.ended = append(r.ended, rec.Remaining)
		return nil
	}
	if _, ok := r.leases[id]; ok || rec.TTL != 60 {
		return errTwice
	}
	r.leases[id] = rec.Remaining
	return nil
}

// TestExportLeases reads records of leases, which change between the two readings, around keys that are
// attached to some.
func TestExportLeases(t *testing.T) {
	for _, tc := range []struct {
		name     string
		readings [][]int64 // leases that there are, the last one for all later readings
		want     []int64
	}{
		{"no change", [][]int64{{1, 2}}, []int64{1, 2}},
		{"granted after the point", [][]int64{{1}, {1, 2}}, []int64{1, 2}},
		{"ended after the point with a key", [][]int64{{1, 2}, {2}}, []int64{1, 2}},
		{"ended after the point without a key", [][]int64{{1, 2}, {1}}, []int64{1}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := routertest.New("m")
			n := 0
			s.Leases = func() []regionpb.Lease {
				var list []regionpb.Lease
				for _, id := range tc.readings[min(n, len(tc.readings)-1)] {
					list = append(list, regionpb.Lease{ID: id, Record: &regionpb.LeaseRecord{TTL: 60, Remaining: 10 * id}})
				}
				n++
				return list
			}
			r := router.New(s, s, router.Options{})
			for _, key := range []string{"a", "z"} {
				if _, err := r.Put(t.Context(), &pb.PutRequest{Key: []byte(key)}); err != nil {
					t.Fatal(err)
				}
			}
			s.Attach("z", 1)
			got := &received{}
			if err := got.exportFrom(t, r); err != nil {
				t.Fatal(err)
			}
			if got.begun != 1 || len(got.ended) > 0 || got.rev != 3 || len(got.kvs) != 2 || len(got.leases) != len(tc.want) {
				t.Errorf("%+v", got)
			}
			for _, id := range tc.want {
				if got.leases[id] != 10*id {
					t.Errorf("lease %d: %v", id, got.leases)
				}
			}
		})
	}
}

// An export gives up if garbage collection overtakes it every time, as it can once a pin has expired.
func TestExportThatIsAlwaysOvertaken(t *testing.T) {
	s := routertest.New()
	s.Fail = func(op string) error {
		if op == "read" {
			return regionpb.ErrorOf(regionpb.Compacted)
		}
		return nil
	}
	if err := new(received).exportFrom(t, router.New(s, s, router.Options{})); !errors.Is(err, router.ErrOvertaken) {
		t.Error(err)
	}
}

// TestExportEndsWithItsReceiver passes the receiver's error on.
func TestExportEndsWithItsReceiver(t *testing.T) {
	s := routertest.New()
	s.Leases = func() []regionpb.Lease {
		return []regionpb.Lease{{ID: 1, Record: &regionpb.LeaseRecord{TTL: 1}}}
	}
	r := router.New(s, s, router.Options{})
	if err := new(received).exportFrom(t, r); !errors.Is(err, errTwice) {
		t.Error(err)
	}
}

// A short-lived lease must not restart an export.
func TestExportOfEndedLease(t *testing.T) {
	s := routertest.New()
	r := router.New(s, s, router.Options{})
	for _, key := range []string{"a", "b"} {
		if _, err := r.Put(t.Context(), &pb.PutRequest{Key: []byte(key)}); err != nil {
			t.Fatal(err)
		}
		s.Attach(key, 1)
	}
	got := &received{}
	if err := got.exportFrom(t, r); err != nil || got.begun != 1 || len(got.kvs) != 2 || len(got.leases) > 0 || !slices.Equal(got.ended, []int64{2}) {
		t.Errorf("%+v, %v", got, err)
	}
}
