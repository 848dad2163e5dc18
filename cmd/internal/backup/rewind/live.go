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

	"braid/cmd/internal/base/keyset"
	"braid/mvcc"
)

// chunks are the cluster's keys in order. An error ends them.
type chunks = iter.Seq2[[]*mvccpb.KeyValue, error]

// readSpan uses a stream, because its chunks are bounded in bytes, unlike pages.
func readSpan(ctx context.Context, conn *grpc.ClientConn, span mvcc.Span, keysOnly bool) chunks {
	return func(yield func([]*mvccpb.KeyValue, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		req := &pb.RangeRequest{KeysOnly: keysOnly}
		req.Key, req.RangeEnd = keyset.Bounds(span)
		stream, err := pb.NewKVClient(conn).RangeStream(ctx, req)
		for err == nil {
			var resp *pb.RangeStreamResponse
			resp, err = stream.Recv()
			if err == nil && !yield(resp.GetRangeResponse().GetKvs(), nil) {
				return
			}
		}
		if !errors.Is(err, io.EOF) {
			yield(nil, err)
		}
	}
}

// readLive yields the selected keys from one on, and perhaps others. It reads values only to replace them, and where
// other keys lie between, it reads the names first.
func (j *job) readLive(ctx context.Context, conn *grpc.ClientConn, from []byte) chunks {
	return func(yield func([]*mvccpb.KeyValue, error) bool) {
		for _, r := range j.Keys.Ranges() {
			span := r.Intersect(mvcc.Span{Start: from})
			if span.Empty() {
				continue
			}
			read := readSpan(ctx, conn, span, !j.replaces() || !r.Whole)
			if j.replaces() && !r.Whole {
				read = j.withValues(ctx, conn, read)
			}
			for chunk, err := range read {
				if !yield(chunk, err) || err != nil {
					return
				}
			}
		}
	}
}

// withValues reads each run of selected keys again, with their values.
func (j *job) withValues(ctx context.Context, conn *grpc.ClientConn, names chunks) chunks {
	return func(yield func([]*mvccpb.KeyValue, error) bool) {
		for chunk, err := range names {
			if !yield(nil, err) || err != nil { // an empty chunk lets the reader report progress
				return
			}
			for _, run := range j.selectedRuns(chunk) {
				for values, err := range readSpan(ctx, conn, run, false) {
					if !yield(values, err) || err != nil {
						return
					}
				}
			}
		}
	}
}

func (j *job) selectedRuns(chunk []*mvccpb.KeyValue) (runs []mvcc.Span) {
	inRun := false
	for _, kv := range chunk {
		selected := j.Keys.Contains(kv.Key)
		switch {
		case selected && inRun:
			runs[len(runs)-1].End = mvcc.Key(kv.Key).End
		case selected:
			runs = append(runs, mvcc.Key(kv.Key))
		}
		inRun = selected
	}
	return runs
}

// liveKeys is a position in the cluster's keys.
type liveKeys struct {
	next    func() ([]*mvccpb.KeyValue, error, bool)
	skipped func(*mvccpb.KeyValue) error
	reading func() // before each chunk
	chunk   []*mvccpb.KeyValue
}

// seek skips the keys before a key, and returns that key if it exists. Nil is after all keys.
func (l *liveKeys) seek(key []byte) (*mvccpb.KeyValue, error) {
	for {
		if len(l.chunk) == 0 {
			l.reading()
			chunk, err, more := l.next()
			if err != nil || !more {
				return nil, err
			}
			l.chunk = chunk
			continue
		}
		kv := l.chunk[0]
		if key != nil && bytes.Compare(kv.Key, key) > 0 {
			return nil, nil
		}
		l.chunk = l.chunk[1:]
		if bytes.Equal(kv.Key, key) {
			return kv, nil
		}
		if err := l.skipped(kv); err != nil {
			return nil, err
		}
	}
}
