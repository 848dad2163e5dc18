package regionpb

import (
	"errors"
	"fmt"
	"reflect"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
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

func TestDirectRevocation(t *testing.T) {
	request := func(change func(*DirectRequest)) *DirectRequest {
		v := &DirectRevocation{Leases: []LeaseLeft{{ID: -4, Grant: 9}, {ID: 5}}, Term: 3, Home: 5, Keys: mvcc.Span{Start: []byte("a"), End: []byte("b")}}
		r := &DirectRequest{Attempt: 7, Participants: []RegionID{2, 5}, Parts: []DirectPart{{Region: 5, Epoch: 4}}, Revocation: v}
		change(r)
		return r
	}
	good := request(func(*DirectRequest) {})
	data, err := EncodeDirectRequest(good)
	must(err)
	if got, err := DecodeDirectRequest(data); err != nil || !reflect.DeepEqual(got.Revocation, good.Revocation) {
		t.Errorf("got %v, %v", got, err)
	}
	for name, change := range map[string]func(*DirectRequest){
		"no lease":           func(r *DirectRequest) { r.Revocation.Leases = nil },
		"lease 0":            func(r *DirectRequest) { r.Revocation.Leases[1].ID = 0 },
		"no home":            func(r *DirectRequest) { r.Revocation.Home = 3 },
		"three participants": func(r *DirectRequest) { r.Participants = []RegionID{2, 3, 5} },
	} {
		data, err := EncodeDirectRequest(request(change))
		must(err)
		if _, err := DecodeDirectRequest(data); err == nil {
			t.Errorf("%s: decoded", name)
		}
	}
}

func TestRevocationAsksForSpans(t *testing.T) {
	data, err := AppendWriteRequest(nil, &WriteRequest{Lease: &LeaseCommand{Op: LeaseRevoke, ID: 4, WantSpans: true}})
	must(err)
	if got, err := DecodeWriteRequest(data); err != nil || !got.Lease.WantSpans || got.Lease.TTL != 0 {
		t.Errorf("got %+v, %v", got, err)
	}
	for _, rec := range []*LeaseRecord{nil, {Grant: 9, Spans: []mvcc.Span{{Start: []byte("a")}}}} {
		data, err = AppendWriteResponse(nil, nil, &Error{Code: LeaseSpread, Record: rec})
		must(err)
		_, err = DecodeWriteResponse(data)
		if got, ok := errors.AsType[*Error](err); !ok || !reflect.DeepEqual(got.Record, rec) {
			t.Errorf("got %#v, want the record %v", err, rec)
		}
	}
}

func TestDirectRegistration(t *testing.T) {
	for _, tc := range []struct {
		registration DirectRegistration
		valid        bool
	}{
		{DirectRegistration{Lease: -4, Home: 5, Keys: mvcc.Span{Start: []byte("a"), End: []byte("b")}}, true},
		{DirectRegistration{Home: 5}, false},
		{DirectRegistration{Lease: 4, Home: 3}, false},
	} {
		data, err := EncodeDirectRequest(&DirectRequest{Attempt: 7, Participants: []RegionID{2, 5}, Parts: []DirectPart{{Region: 5}}, Registration: &tc.registration})
		must(err)
		got, err := DecodeDirectRequest(data)
		if (err == nil) != tc.valid || tc.valid && !reflect.DeepEqual(*got.Registration, tc.registration) {
			t.Errorf("%+v: got %v, %v", tc.registration, got, err)
		}
	}
}
