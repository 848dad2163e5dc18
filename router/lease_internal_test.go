package router

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// TestGranted: what the grants say is enough to end leases, unless one does not say all; a lease of another
// grant is passed over with its keys (L7), and one that has registered elsewhere needs more locks.
func TestGranted(t *testing.T) {
	low, high := pdpb.Descriptor{ID: 1, Span: mvcc.Span{End: []byte("m")}}, pdpb.Descriptor{ID: 2, Span: mvcc.Span{Start: []byte("m")}}
	homes := func(d pdpb.Descriptor, n int) (ids []int64) {
		for id := int64(1); len(ids) < n; id++ {
			if d.Span.Contains(regionpb.LeasePlace(id)) {
				ids = append(ids, id)
			}
		}
		return ids
	}
	ids := homes(low, 3) // recorded in the low region, with keys in both
	record := func(i int, grant uint64, spans ...mvcc.Span) regionpb.Lease {
		return regionpb.Lease{ID: ids[i], Record: &regionpb.LeaseRecord{Grant: grant, TTL: 60, Spans: spans}}
	}
	grants := func() []regionpb.LockGrant {
		return []regionpb.LockGrant{
			{Whole: true, Records: []regionpb.Lease{record(1, 11, high.Span), record(0, 10, high.Span), record(2, 99)},
				Attached: []regionpb.Attachment{{Lease: ids[1], Key: []byte("b")}, {Lease: ids[2], Key: []byte("c")}, {Lease: ids[0], Key: []byte("a")}}},
			{Whole: true, Attached: []regionpb.Attachment{{Lease: ids[0], Key: []byte("z")}, {Lease: ids[1], Key: []byte("y")}}},
		}
	}
	granted := func(planned mvcc.Span, grants []regionpb.LockGrant) (outcome, bool) {
		leases := []regionpb.LeaseLeft{{ID: ids[0], Grant: 10}, {ID: ids[1], Grant: 11}, {ID: ids[2], Grant: 12}}
		j := New(nil, nil, Options{}).newRevokeJob(leases, 0, []mvcc.Span{planned})
		parts, err := j.participants(t.Context(), []pdpb.Descriptor{low, high})
		if err != nil {
			t.Fatal(err)
		}
		return j.granted(t.Context(), parts, grants)
	}
	out, known := granted(high.Span, grants())
	var keys string
	for _, f := range out.effects {
		keys += string(f.Key)
	}
	if !known || keys != "abyz" || len(out.records[0]) != 2 || len(out.records[1]) != 2 {
		t.Errorf("%v: keys %s, records %v", known, keys, out.records)
	}
	part := grants()
	part[1].Whole = false
	gone := grants()
	gone[0].Records = gone[0].Records[2:]
	for what, g := range map[string]struct {
		planned mvcc.Span
		grants  []regionpb.LockGrant
	}{
		"a grant that does not say all":         {high.Span, part},
		"keys in a region that is not locked":   {low.Span, grants()[:1]},
		"leases that have ended, says somebody": {high.Span, gone},
	} {
		if _, known := granted(g.planned, g.grants); known {
			t.Errorf("%s: taken for known", what)
		}
	}
}

// fencedOracle knows a fence of which the node has not heard.
type fencedOracle struct{ grantingOracle }

func (*fencedOracle) ReadPoint(context.Context) (pdpb.ReadPoint, error) {
	return pdpb.ReadPoint{Cut: 1, Rev: 1, Fence: 5}, nil
}

// guardedStores have a lease with a key. A revocation that names it comes when users have just changed.
type guardedStores struct {
	grantingStores
	tries []string
}

func (s *guardedStores) Write(_ context.Context, _ pdpb.Descriptor, w *regionpb.WriteRequest) (*pb.TxnResponse, error) {
	s.tries = append(s.tries, fmt.Sprintf("%q under %d", w.Lease.Keys, w.Fence))
	switch {
	case !w.Lease.Only || len(w.Lease.Keys) == 0:
		return nil, regionpb.ErrorOf(regionpb.LeaseHasMore)
	case w.Fence < 5:
		return nil, regionpb.ErrorOf(regionpb.FenceRaised)
	}
	return &pb.TxnResponse{Header: &pb.ResponseHeader{Revision: 2}}, nil
}

func (s *guardedStores) Read(_ context.Context, _ pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if req.Leases {
		rec := &regionpb.LeaseRecord{Grant: 1, TTL: 60}
		return &regionpb.ReadResponse{KVs: []*mvccpb.KeyValue{{Key: binary.BigEndian.AppendUint64(nil, 7), Value: rec.Append(nil)}}}, nil
	}
	return &regionpb.ReadResponse{KVs: []*mvccpb.KeyValue{{Key: []byte("k"), Lease: 7}}}, nil
}

// TestRevokePermitsKeysAnew: who might delete a key of a lease when it was looked at, and may not under the fence under
// which the revocation would be executed, does not (F5).
func TestRevokePermitsKeysAnew(t *testing.T) {
	no := errors.New("no")
	for _, allowed := range []bool{true, false} {
		s := &guardedStores{}
		permit := func(keys [][]byte) Permit {
			return func(_ context.Context, least pdpb.Fence) (pdpb.Fence, error) {
				if least >= 5 && len(keys) > 0 && !allowed {
					return 0, no
				}
				return max(least, 4), nil
			}
		}
		ctx := WithKeysPermit(WithPermit(t.Context(), permit(nil)), permit)
		_, err := New(&fencedOracle{}, s, Options{}).LeaseRevoke(ctx, 7)
		want := []string{`[] under 4`, `["k"] under 4`}
		if allowed {
			want = append(want, `["k"] under 5`)
		}
		if allowed != (err == nil) || !allowed && !errors.Is(err, no) || !slices.Equal(s.tries, want) {
			t.Errorf("allowed %v: %v after %q, want %q", allowed, err, s.tries, want)
		}
	}
}
