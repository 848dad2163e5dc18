package gateway_test

import (
	"context"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/gateway"
)

// closingGuard admits some calls, and refuses the rest.
type closingGuard struct {
	openGuard
	left atomic.Int64
}

func (g *closingGuard) Admit(context.Context, string, any) error {
	if g.left.Add(-1) < 0 {
		return status.Error(codes.FailedPrecondition, "closed")
	}
	return nil
}

func TestGuardRefusesAReadThatItsRefusalOvertook(t *testing.T) {
	guard := &closingGuard{}
	kv := pb.NewKVClient(start(t, func(c *gateway.Config) { c.Guard = guard }).conn)
	read := &pb.RangeRequest{Key: []byte("k"), Serializable: true}
	txn := &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: read}}}}
	for admitted, want := range map[int64]codes.Code{1: codes.FailedPrecondition, 100: codes.OK} {
		guard.left.Store(admitted)
		_, rangeErr := kv.Range(t.Context(), read)
		guard.left.Store(admitted)
		_, txnErr := kv.Txn(t.Context(), txn)
		if status.Code(rangeErr) != want || status.Code(txnErr) != want {
			t.Errorf("with %d admissions: %v, %v", admitted, rangeErr, txnErr)
		}
	}
}
