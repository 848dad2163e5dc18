package rewind

import (
	"bytes"
	"context"
	"errors"
	"io"
	"iter"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"

	"braid/internal/extsort"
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
	attached   bool  // the key has that lease already
	read       int64 // the key's ModRevision in the cluster
	growth     int64 // in bytes, unless it is a deletion
	unplanned  bool  // the key has changed since the plan
}

func (c change) differs() bool { return c.verb != verbKeep }

// compare visits the keys of the cluster and of the target from a key on, in order.
func (j *job) compare(ctx context.Context, conn *grpc.ClientConn, from []byte, report func(done, total int64), visit func(change) error) error {
	// Unlike a page, a stream's chunk is bounded in bytes.
	stream, err := pb.NewKVClient(conn).RangeStream(ctx, &pb.RangeRequest{Key: from, RangeEnd: j.end})
	if err != nil {
		return err
	}
	if j.confirmed != nil {
		next, stop := iter.Pull2(j.confirmed.changes.All(ctx))
		defer stop()
		visit = markUnplanned(next, visit)
	}
	live := liveKeys{stream: stream, skipped: func(kv *mvccpb.KeyValue) error {
		return visit(change{verb: verbDelete, key: kv.Key, read: kv.ModRevision})
	}}
	var done int64
	for want, err := range j.target.Versions(ctx) {
		if err != nil {
			return err
		}
		if !j.scope.excludes(want.Key) {
			done++
		}
		report(done, j.keys)
		if bytes.Compare(want.Key, from) < 0 {
			continue
		}
		kv, err := live.seek(want.Key)
		if err != nil {
			return err
		}
		c := change{verb: verbCreate, lease: want.Lease, growth: want.LogicalSize()}
		if kv != nil {
			c = change{verb: verbUpdate, lease: want.Lease, read: kv.ModRevision, growth: int64(len(want.Value) - len(kv.Value))}
			if kv.Lease == want.Lease || want.Lease != 0 && kv.Lease == j.leases.substitute(want.Lease) {
				c.lease, c.attached = kv.Lease, true
			}
		}
		if c.attached && bytes.Equal(kv.Value, want.Value) {
			c = change{verb: verbKeep, key: kv.Key}
		} else {
			c.key, c.value = bytes.Clone(want.Key), bytes.Clone(want.Value)
		}
		if err := visit(c); err != nil {
			return err
		}
	}
	j.keys = done
	_, err = live.seek(nil)
	return err
}

// markUnplanned joins changes with those of the plan, which next yields in the same order.
func markUnplanned(next func() (extsort.Record, error, bool), visit func(change) error) func(change) error {
	var planned extsort.Record
	more := true
	return func(c change) (err error) {
		if !c.differs() {
			return visit(c)
		}
		for more && bytes.Compare(planned.Key, c.key) < 0 {
			planned, err, more = next()
			if err != nil {
				return err
			}
		}
		c.unplanned = !bytes.Equal(planned.Key, c.key) || decodePlannedChange(planned.Value).read != c.read
		return visit(c)
	}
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
