package gateway_test

import (
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/gateway"
)

// clientv3's Mutex and Election clean up with one request, and ignore its error.
func TestAFullGatewayDoesNotRefuseReleases(t *testing.T) {
	const places = 8
	f, disk := startBusy(t, func(c *gateway.Config) { c.MaxInFlight, c.RequestTimeout = places, time.Minute })
	var refused atomic.Int64
	results := make(chan error, 2*places)
	for i := range cap(results) {
		go func() {
			err := write(t.Context(), f.kv, i, nil)
			if err == rpctypes.ErrTooManyRequests {
				refused.Add(1)
			}
			results <- err
		}()
	}
	f.until("the gateway to be full", func() bool { return disk.waiting.Load() == places && refused.Load() == places })

	unlock := &pb.DeleteRangeRequest{Key: []byte("k")}
	if _, err := f.kv.DeleteRange(t.Context(), unlock); err != nil {
		t.Errorf("unlock: %v", err)
	}
	if _, err := f.kv.Txn(t.Context(), &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: unlock.Key, Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{}}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: unlock}}},
	}); err != nil {
		t.Errorf("resign: %v", err)
	}
	if _, err := f.kv.Range(t.Context(), &pb.RangeRequest{
		Key: []byte("k"), RangeEnd: []byte("l"), Limit: 1, SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_DESCEND, MaxCreateRevision: 1,
	}); err != nil {
		t.Errorf("a candidate's search for its predecessor: %v", err)
	}
	if _, err := f.kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("k")}); rpctypes.Error(err) != rpctypes.ErrTooManyRequests {
		t.Errorf("an ordinary read: %v", err)
	}
	close(disk.open)
	for range cap(results) {
		<-results
	}
}
