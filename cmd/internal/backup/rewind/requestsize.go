package rewind

import (
	"context"
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/backup/changes"
	"braid/mvcc"
)

// conditionBytes bounds what a transaction with a comparison adds to a put, apart from the key.
const conditionBytes = 24

// checkRequestSize refuses a plan with a put that exceeds --max-request-bytes (J14). No response has that limit, so it
// sends a transaction of the largest put's size that does nothing.
func (j *job) checkRequestSize(ctx context.Context, p *plan) error {
	var key string
	var size int
	for record, err := range p.changes.All(ctx) {
		if err != nil {
			return err
		}
		c := decodePlannedChange(record.Value)
		n := c.putBytes + proto.Size(&pb.PutRequest{Lease: j.leases.actual(c.lease)})
		if j.OnlyMissing { // it never puts without a comparison
			n += len(record.Key) + conditionBytes
		}
		if c.putBytes > 0 && n > size {
			key, size = string(record.Key), n
		}
	}
	probe := idleTxn(size)
	if probe == nil {
		return nil
	}
	err := j.cluster.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewKVClient(conn).Txn(ctx, probe)
		return err
	})
	switch {
	case err == nil:
		return nil
	case changes.Is(err, rpctypes.ErrRequestTooLarge), strings.Contains(err.Error(), "larger than max"): // gRPC's own limit
		return fmt.Errorf("the put of %s has %d bytes, which is more than the cluster accepts; raise --max-request-bytes", mvcc.QuoteKey([]byte(key)), size)
	}
	return fmt.Errorf("failed to check the size of the largest put: %w", err)
}

// idleTxn returns the largest such transaction of at most size bytes, or nil. Only writes are limited, so it has one in
// the branch that a transaction without comparisons never takes.
func idleTxn(size int) *pb.TxnRequest {
	padding, write := make([]byte, size), &pb.DeleteRangeRequest{}
	txn := &pb.TxnRequest{Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: write}}}}
	for n := size; n > 0; n-- {
		write.Key = padding[:n]
		if proto.Size(txn) <= size {
			return txn
		}
	}
	return nil
}
