package regionpb

import (
	"bytes"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
)

// The transport reuses the memory of a write's request.
func TestWriteRequestsOutliveTheirEncoding(t *testing.T) {
	put := NewPut(&pb.PutRequest{Key: []byte("key"), Value: []byte("value")})
	txn := &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("key")}}, Success: put.Txn.Success}
	lease := &LeaseCommand{Op: LeaseRevoke, ID: 7, Span: mvcc.Key([]byte("span")), Only: true, Keys: [][]byte{[]byte("key")}}
	for _, r := range []*WriteRequest{put, {Txn: txn, IfWrites: true}, {Txn: txn, Tokens: []LeaseToken{{Lease: 7}}}, {Lease: lease}} {
		want, err := AppendWriteRequest(nil, r)
		must(err)
		if len(want) > WriteRequestSize(r) {
			t.Errorf("%+v takes %d bytes, but its size is %d", r, len(want), WriteRequestSize(r))
		}
		received := bytes.Clone(want)
		decoded, err := DecodeWriteRequest(received)
		must(err)
		clear(received)
		got, err := AppendWriteRequest(nil, decoded)
		must(err)
		if !bytes.Equal(got, want) {
			t.Errorf("%q became %q", want, got)
		}
	}
}
