package rewind

import (
	"cmp"
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup/changes"
	"braid/mvcc"
)

// write makes a batch's changes if their keys are as they were read (J13).
func (j *job) write(ctx context.Context, conn *grpc.ClientConn, batch []change) error {
	req := &pb.TxnRequest{}
	for _, c := range batch {
		lease := c.lease
		if lease != 0 && !c.attached {
			if err := j.leases.prepare(ctx, conn, lease); err != nil {
				return status.Errorf(status.Code(err), "failed to grant the lease of %s: %s", mvcc.QuoteKey(c.key), rpctypes.ErrorDesc(err))
			}
			lease = j.leases.actual(lease)
		}
		addChange(req, c, lease)
	}
	bounded, cancel := context.WithTimeout(ctx, patience/2)
	defer cancel()
	kv, first := pb.NewKVClient(conn), batch[0]
	resp, err := kv.Txn(bounded, req)
	tooLarge := isTooLarge(err)
	switch {
	case tooLarge && len(batch) > 1:
		half := len(batch) / 2
		j.opsMax = half
		if err := j.write(ctx, conn, batch[:half]); err != nil {
			return err
		}
		return j.write(ctx, conn, batch[half:])
	case tooLarge && first.verb != verbDelete: // the value leaves no room for the comparison
		err = j.putUnconditionally(bounded, kv, req.Success[0].GetRequestPut(), first.read)
	case err == nil && !resp.Succeeded:
		return fmt.Errorf("%s or a key after it changed during the restore", mvcc.QuoteKey(first.key))
	}
	if err != nil {
		clear(j.leases.ready) // one may have expired
		return writeError(first, err)
	}
	return nil
}

// addChange makes a transaction fail unless the change's key is as it was read.
func addChange(req *pb.TxnRequest, c change, lease int64) {
	op := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: c.key, Value: c.value, Lease: lease}}}
	if c.verb == verbDelete {
		op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: c.key}}
	}
	req.Compare = append(req.Compare, &pb.Compare{Key: c.key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: c.read}})
	req.Success = append(req.Success, op)
}

func isTooLarge(err error) bool {
	return changes.Is(err, rpctypes.ErrTooManyOps) || changes.Is(err, rpctypes.ErrRequestTooLarge)
}

func writeError(c change, err error) error {
	return status.Errorf(status.Code(err), "failed to %s %s: %s", c.verb, mvcc.QuoteKey(c.key), rpctypes.ErrorDesc(err))
}

// putUnconditionally finds out afterwards whether the key was still as it was read.
func (j *job) putUnconditionally(ctx context.Context, kv pb.KVClient, put *pb.PutRequest, read int64) error {
	resp, err := kv.Put(ctx, put)
	if err != nil {
		return err
	}
	before := resp.Header.Revision - 1
	was, err := kv.Range(ctx, &pb.RangeRequest{Key: put.Key, KeysOnly: true, Revision: before})
	if err != nil {
		return err
	}
	if cmp.Or(was.Kvs...).GetModRevision() != read {
		j.overwrites.report(put.Key, mvcc.Revision(before))
	}
	return nil
}
