package host

import (
	"bytes"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/region"
	"braid/region/load"
	"braid/region/regionpb"
)

func TestSampleShowsWhatABoundaryWouldPart(t *testing.T) {
	s := newTestStore(t, Config{})
	s.fill()
	r := s.Get(parentID)
	lease := int64(1)
	for !r.Descriptor().Span.Contains(regionpb.LeasePlace(lease)) {
		lease++
	}
	r.meter.StartSample(0)
	ignore := func(*pb.TxnResponse, error) {}
	r.Write(&region.Write{Lease: &regionpb.LeaseCommand{Op: regionpb.LeaseGrant, ID: lease}, Reply: ignore})
	r.Write(&region.Write{Txn: regionpb.NewPut(&pb.PutRequest{Key: []byte("b"), Lease: lease}).Txn, Reply: ignore})
	page := &regionpb.ReadRequest{Span: mvcc.Span{Start: []byte("b"), End: []byte("x")}, Limit: 1, WantCount: true}
	r.countRead(page, &regionpb.ReadResponse{})
	sample := r.meter.EndSample()
	if len(sample) != 3 {
		t.Fatalf("sampled %v", sample)
	}
	if grant, put := sample[0], sample[1]; grant.Op != load.Grant || string(put.First) != "b" || !bytes.Equal(put.Lease, grant.First) {
		t.Errorf("a grant and a put with its lease are sampled as %v and %v", grant, put)
	}
	if got := sample[2]; got.Op != load.Scan || string(got.Last) != "x" {
		t.Errorf("a page that counts up to x is sampled as %v", got)
	}
}

func TestEachGetOfASharedReadCountsOnce(t *testing.T) {
	s := newTestStore(t, Config{})
	s.fill()
	r := s.Get(parentID)
	r.meter.StartSample(0)
	req := &regionpb.ReadRequest{Gets: true, Keys: [][]byte{[]byte("b"), []byte("b"), []byte("c")}}
	r.countRead(req, &regionpb.ReadResponse{More: true, Resume: []byte("c")})
	if sample := r.meter.EndSample(); len(sample) != 2 || string(sample[1].First) != "b" {
		t.Errorf("two gets of b and an unread one are sampled as %v", sample)
	}
}
