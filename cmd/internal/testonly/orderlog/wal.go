package orderlog

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"
)

// walTerm is the term of all entries, so that the logs of all nodes are equal.
const walTerm uint64 = 1

// walWriter writes requests as the committed entries of an etcd.
type walWriter struct {
	wal   *wal.WAL
	index uint64 // of the last entry
}

func createWAL(dir string) (*walWriter, error) {
	w, err := wal.Create(zap.NewNop(), dir, nil)
	if err != nil {
		return nil, err
	}
	w.SetUnsafeNoFsync() // a restart rebuilds the log
	return &walWriter{wal: w}, nil
}

// append adds one committed entry for each request.
func (w *walWriter) append(requests []request) error {
	if len(requests) == 0 {
		return nil
	}
	var entries []*raftpb.Entry
	for i := range requests {
		w.index++
		data, err := proto.Marshal(internalRequest(w.index, &requests[i]))
		if err != nil {
			return err
		}
		entries = append(entries, &raftpb.Entry{Term: new(walTerm), Index: new(w.index), Type: raftpb.EntryNormal.Enum(), Data: data})
	}
	return w.wal.Save(&raftpb.HardState{Term: new(walTerm), Vote: new(uint64(0)), Commit: new(w.index)}, entries)
}

func (w *walWriter) close() error { return w.wal.Close() }

// internalRequest is a request that would have had the same effect on an etcd.
func internalRequest(id uint64, q *request) *pb.InternalRaftRequest {
	r := &pb.InternalRaftRequest{Header: &pb.RequestHeader{ID: id}}
	switch {
	case q.kind == kindCompaction:
		r.Compaction = &pb.CompactionRequest{Revision: int64(q.compact)}
	case q.kind == kindLeaseSet:
		r.LeaseGrant = &pb.LeaseGrantRequest{ID: q.lease, TTL: q.ttl}
	case q.kind == kindLeaseEnd:
		// As in etcd, also when its time was up. Which keys go with it follows from the puts before.
		r.LeaseRevoke = &pb.LeaseRevokeRequest{ID: q.lease}
	case len(q.changes) == 1 && q.changes[0].delete:
		r.DeleteRange = &pb.DeleteRangeRequest{Key: q.changes[0].key}
	case len(q.changes) == 1:
		r.Put = q.changes[0].put()
	default:
		r.Txn = &pb.TxnRequest{}
		for i := range q.changes {
			op := &pb.RequestOp{}
			if c := &q.changes[i]; c.delete {
				op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: c.key}}
			} else {
				op.Request = &pb.RequestOp_RequestPut{RequestPut: c.put()}
			}
			r.Txn.Success = append(r.Txn.Success, op)
		}
	}
	return r
}

func (c *change) put() *pb.PutRequest {
	return &pb.PutRequest{Key: c.key, Value: c.value, Lease: c.lease}
}
