package changes

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/backup/raise"
	"braid/mvcc"
)

// checkNotRaised ends a stream whose source has leaped ahead without a compaction, so that no watch would ever deliver
// the next revision (H1). That revision then has neither puts nor deletions. Reading it costs a scan of all keys, so
// only a lag that looks like a raise is checked.
func (m *member) checkNotRaised(ctx context.Context, cursor, head mvcc.Revision) error {
	if head-cursor < raise.Step/10 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, stallAfter)
	defer cancel()
	kv, next := pb.NewKVClient(m.conn), int64(cursor)+1
	before, err := kv.Range(ctx, &pb.RangeRequest{Key: probeKey, RangeEnd: []byte{0}, Revision: int64(cursor), CountOnly: true})
	if err != nil {
		return nil // the watch finds out whether that is a compaction
	}
	after, err := kv.Range(ctx, &pb.RangeRequest{Key: probeKey, RangeEnd: []byte{0}, Revision: next, MinModRevision: next, KeysOnly: true, Limit: 1})
	if err != nil || len(after.Kvs) > 0 || after.Count != before.Count {
		return nil
	}
	return fmt.Errorf("%w: its revision was raised from %d to %d", ErrDiverged, cursor, head)
}
