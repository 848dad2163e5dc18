package latency

import (
	"context"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/server/limit"
)

func TestQuantilesOverNodes(t *testing.T) {
	var fast, slow Counter
	for range 980 {
		fast.Observe(pb.KV_Range_FullMethodName, 300*time.Microsecond, nil)
	}
	for range 19 {
		slow.Observe(pb.KV_Range_FullMethodName, 80*time.Millisecond, nil)
	}
	slow.Observe(pb.KV_Range_FullMethodName, time.Hour, nil)
	var h Histogram
	if h.Quantile(0.5) != 0 {
		t.Error("a quantile without requests")
	}
	h.Add(fast.Take().Reads)
	h.Add(slow.Take().Reads)
	for q, want := range map[float64]time.Duration{0.5: 300 * time.Microsecond, 0.99: 80 * time.Millisecond, 1: 17 * time.Second} {
		if got := h.Quantile(q); got < want*7/10 || got > want*10/7 {
			t.Errorf("quantile %v is %v, want about %v", q, got, want)
		}
	}
}

func TestOutcomes(t *testing.T) {
	var c Counter
	for _, err := range []error{
		nil,
		rpctypes.ErrGRPCTimeout, rpctypes.ErrGRPCNoSpace, rpctypes.ErrTooManyRequests, context.DeadlineExceeded,
		rpctypes.ErrGRPCCompacted, rpctypes.ErrGRPCPermissionDenied, rpctypes.ErrGRPCLeaseNotFound,
		status.Error(codes.ResourceExhausted, limit.QuotaExceeded+`: "/a/"`),
	} {
		c.Observe(pb.KV_Txn_FullMethodName, 0, err)
		c.Observe(pb.KV_Compact_FullMethodName, 0, err)
	}
	if r := c.Take(); len(r.Reads) != 0 || len(r.Writes) != 1 || r.Writes[0] != 1 || r.Failed != 4 || r.Rejected != 4 {
		t.Errorf("got %v", r)
	}
	if r := c.Take(); proto.Size(r) != 0 {
		t.Errorf("counted again: %v", r)
	}
}
