package router

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// advancingOracle has one revision in each cut.
type advancingOracle struct {
	Oracle
	now     int64
	version uint64
	regions []pdpb.Descriptor
}

func (o *advancingOracle) Regions() []pdpb.Descriptor                        { return o.regions }
func (o *advancingOracle) RegionsVersion() uint64                            { return o.version }
func (o *advancingOracle) WaitRevision(context.Context, mvcc.Revision) error { return nil }

func (o *advancingOracle) Mark() pdpb.Mark {
	return pdpb.Mark{Cut: pdpb.Cut(o.now), Rev: mvcc.Revision(o.now)}
}

func (o *advancingOracle) ReadPoint(context.Context) (pdpb.ReadPoint, error) {
	return pdpb.ReadPoint{Cut: pdpb.Cut(o.now), Rev: mvcc.Revision(o.now)}, nil
}

// A renewal must not wait for replicas to apply writes that cannot concern its lease.
func TestSearchHorizonAdvancesOnlyForItsLease(t *testing.T) {
	o := &advancingOracle{now: 1, version: 1, regions: []pdpb.Descriptor{{ID: 1}}}
	r := New(o, nil, Options{})
	h := &r.leaseReads.horizon
	put := func(lease int64) []*pb.RequestOp {
		return []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Lease: lease}}}}
	}
	const own, other = 7, 8
	var opened mvcc.Revision
	var want pdpb.Cut
	for _, step := range []struct {
		name     string
		do       func()
		advances bool
	}{
		{"the first search", func() {}, true},
		{"a put without a lease", func() { h.noteWrite(&pb.TxnRequest{Success: put(0)}, o.now) }, false},
		{"a put with the lease", func() { h.noteWrite(&pb.TxnRequest{Success: put(own)}, o.now) }, true},
		{"a put with another lease, and its renewal", func() {
			h.noteWrite(&pb.TxnRequest{Success: put(other)}, o.now)
			if cut, err := h.cut(t.Context(), r, []int64{other}, 0); cut != pdpb.Cut(o.now) || err != nil {
				t.Errorf("the other lease has the cut %d, %v", cut, err)
			}
		}, false},
		{"a nested put with the lease", func() {
			nested := &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: put(own)}}
			h.noteWrite(&pb.TxnRequest{Failure: []*pb.RequestOp{{Request: nested}}}, o.now)
		}, true},
		{"a new stream", func() { opened = mvcc.Revision(o.now) }, true},
		{"a move", func() { o.version, o.regions = 2, []pdpb.Descriptor{{ID: 1, Epoch: 1}} }, false},
		{"a split", func() { o.version, o.regions = 3, []pdpb.Descriptor{{ID: 1, Epoch: 2}, {ID: 2}} }, true},
		{"nothing", func() {}, false},
	} {
		o.now++
		step.do()
		if step.advances {
			want = pdpb.Cut(o.now)
		}
		if got, err := h.cut(t.Context(), r, []int64{own}, opened); got != want || err != nil {
			t.Errorf("after %s the cut is %d, %v; want %d", step.name, got, err, want)
		}
	}
}

func TestAttachedAtIgnoresOtherLeases(t *testing.T) {
	const lease = 1
	var h searchHorizon
	check := func(when string, want mvcc.Revision) {
		t.Helper()
		if got := h.attachedAt(lease); got != want {
			t.Errorf("%s: revision %d, want %d", when, got, want)
		}
	}
	h.noteAttached(lease, 5)
	check("at first", 5)
	neighbour := int64(lease + 1)
	for h.slot(neighbour) != h.slot(lease) {
		neighbour++
	}
	h.noteAttached(neighbour, 6)
	check("after a key of another lease in its slot", 5)
	h.noteAttached(lease, 8)
	h.noteAttached(lease, 7)
	check("after its own keys, in any order", 8)
}
