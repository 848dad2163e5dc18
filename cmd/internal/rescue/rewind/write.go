package rewind

import (
	"cmp"
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/rescue/changes"
	"braid/cmd/internal/rescue/restore"
)

// write makes a batch's changes if their keys are as they were read (J13).
func (j *job) write(ctx context.Context, conn *grpc.ClientConn, batch []change) error {
	req := &pb.TxnRequest{}
	for _, c := range batch {
		if err := j.grant(ctx, conn, c.lease); err != nil {
			return status.Errorf(status.Code(err), "failed to grant the lease of %q: %s", c.key, rpctypes.ErrorDesc(err))
		}
		op := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: c.key, Value: c.value, Lease: c.lease}}}
		if c.verb == verbDelete {
			op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: c.key}}
		}
		req.Compare = append(req.Compare, &pb.Compare{Key: c.key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: c.read}})
		req.Success = append(req.Success, op)
	}
	bounded, cancel := context.WithTimeout(ctx, patience/2)
	defer cancel()
	kv, first := pb.NewKVClient(conn), batch[0]
	resp, err := kv.Txn(bounded, req)
	tooLarge := changes.Is(err, rpctypes.ErrTooManyOps) || changes.Is(err, rpctypes.ErrRequestTooLarge)
	switch {
	case tooLarge && len(batch) > 1:
		half := len(batch) / 2
		j.opsMax = half
		if err := j.write(ctx, conn, batch[:half]); err != nil {
			return err
		}
		return j.write(ctx, conn, batch[half:])
	case tooLarge && first.verb != verbDelete: // the value leaves no room for the comparison
		_, err = kv.Put(bounded, req.Success[0].GetRequestPut())
	case err == nil && !resp.Succeeded:
		return fmt.Errorf("%q or a key after it changed during the restore", first.key)
	}
	if err != nil {
		clear(j.granted) // one may have expired
		return status.Errorf(status.Code(err), "failed to %s %q: %s", first.verb, first.key, rpctypes.ErrorDesc(err))
	}
	return nil
}

// grant makes sure that a lease exists (J14).
func (j *job) grant(ctx context.Context, conn *grpc.ClientConn, id int64) error {
	if id == 0 || j.granted[id] {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, patience/2)
	defer cancel()
	resp, err := pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: cmp.Or(j.ttls[id], restore.UnknownLeaseTTL)})
	if err != nil && !changes.Is(err, rpctypes.ErrLeaseExist) {
		return err
	}
	if err == nil && j.ttls[id] == 0 {
		fmt.Fprintf(j.Out, "warning: the TTL of lease %x is unknown; it now has %d seconds\n", uint64(id), resp.TTL)
	}
	j.granted[id] = true
	return nil
}
