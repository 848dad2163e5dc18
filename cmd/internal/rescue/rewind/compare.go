package rewind

import (
	"bytes"
	"context"
	"errors"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
)

type verb string

const (
	verbKeep   verb = "keep"
	verbCreate verb = "create"
	verbUpdate verb = "update"
	verbDelete verb = "delete"
)

// change is what makes a key of the cluster equal to the target's.
type change struct {
	verb       verb
	key, value []byte
	lease      int64
	read       int64 // the key's ModRevision in the cluster
	shrinks    bool  // an update that frees space
}

func (c change) differs() bool { return c.verb != verbKeep }

// compare visits the keys of the cluster and of the target from a key on, in order.
func (j *job) compare(ctx context.Context, conn *grpc.ClientConn, from []byte, report func(done, total int64), visit func(change) error) error {
	// Unlike a page, a stream's chunk is bounded in bytes.
	stream, err := pb.NewKVClient(conn).RangeStream(ctx, &pb.RangeRequest{Key: from, RangeEnd: j.end})
	if err != nil {
		return err
	}
	live := liveKeys{stream: stream, skipped: func(kv *mvccpb.KeyValue) error {
		return visit(change{verb: verbDelete, key: kv.Key, read: kv.ModRevision})
	}}
	var done int64
	for want, err := range j.target.Versions(ctx) {
		if err != nil {
			return err
		}
		done++
		report(done, j.keys)
		if bytes.Compare(want.Key, from) < 0 {
			continue
		}
		kv, err := live.seek(want.Key)
		if err != nil {
			return err
		}
		var c change
		switch {
		case kv == nil:
			c = change{verb: verbCreate, key: bytes.Clone(want.Key), value: bytes.Clone(want.Value), lease: want.Lease}
		case kv.Lease == want.Lease && bytes.Equal(kv.Value, want.Value):
			c = change{verb: verbKeep, key: kv.Key}
		default:
			c = change{verb: verbUpdate, key: kv.Key, value: bytes.Clone(want.Value), lease: want.Lease, read: kv.ModRevision, shrinks: len(want.Value) < len(kv.Value)}
		}
		if err := visit(c); err != nil {
			return err
		}
	}
	j.keys = done
	_, err = live.seek(nil)
	return err
}

// liveKeys is a position in the cluster's keys.
type liveKeys struct {
	stream  pb.KV_RangeStreamClient
	skipped func(*mvccpb.KeyValue) error
	chunk   []*mvccpb.KeyValue
	ended   bool
}

// seek skips the keys before a key, and returns that key if it exists. Nil is after all keys.
func (l *liveKeys) seek(key []byte) (*mvccpb.KeyValue, error) {
	for !l.ended {
		if len(l.chunk) == 0 {
			resp, err := l.stream.Recv()
			if l.ended = errors.Is(err, io.EOF); err != nil && !l.ended {
				return nil, err
			}
			l.chunk = resp.GetRangeResponse().GetKvs()
			continue
		}
		kv := l.chunk[0]
		if key != nil && bytes.Compare(kv.Key, key) > 0 {
			break
		}
		l.chunk = l.chunk[1:]
		if bytes.Equal(kv.Key, key) {
			return kv, nil
		}
		if err := l.skipped(kv); err != nil {
			return nil, err
		}
	}
	return nil, nil
}
