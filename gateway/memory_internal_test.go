package gateway

import (
	"strings"
	"testing"

	gw "github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestJSONStreamIsLimitedPerMessage(t *testing.T) {
	in := strings.NewReader(strings.Repeat(`{"ID":7}`, 100) + `{"ID":"` + strings.Repeat("7", 1000))
	decoder := boundedMarshaler{&gw.JSONPb{}, 50}.NewDecoder(in)
	var req pb.LeaseKeepAliveRequest
	for range 100 {
		if err := decoder.Decode(&req); err != nil || req.ID != 7 {
			t.Fatal(req.ID, err)
		}
	}
	if err := decoder.Decode(&req); status.Code(err) != codes.ResourceExhausted || in.Len() < 900 {
		t.Errorf("got %v with %d bytes unread", err, in.Len())
	}
}
