package regionpb

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/pd/pdpb"
)

var testDirect = &DirectRequest{Attempt: 7, Fence: pdpb.AnyFence, Participants: []RegionID{2, 3, 5}, Parts: []DirectPart{
	{Region: 5, Epoch: 4, Compares: []*pb.Compare{{Key: []byte("z"), Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: -1}}}},
	{Region: 2, Epoch: 1, Subs: []int64{0, 2}, Puts: []*pb.PutRequest{{Key: []byte("a"), Value: []byte("1"), Lease: -9}, {Key: []byte("b"), IgnoreLease: true}}},
}}

func checkDirectRoundTrip(t *testing.T, req *DirectRequest) []byte {
	t.Helper()
	data, err := EncodeDirectRequest(req)
	must(err)
	if got, err := DecodeDirectRequest(data); err != nil || fmt.Sprint(got) != fmt.Sprint(req) {
		t.Fatalf("got %v, %v, want %v", got, err, req)
	}
	return data
}

func TestDirectRequest(t *testing.T) {
	req := testDirect
	data := checkDirectRoundTrip(t, req)
	for n := range data {
		if _, err := DecodeDirectRequest(data[:n]); err == nil {
			t.Errorf("decoded %d of %d bytes", n, len(data))
		}
	}
	for _, bad := range []*DirectRequest{{Participants: req.Participants}, {Participants: req.Participants[1:], Parts: req.Parts}} {
		data, err := EncodeDirectRequest(bad)
		must(err)
		if _, err := DecodeDirectRequest(data); err == nil {
			t.Errorf("decoded %v", bad)
		}
	}
}
