package gateway_test

import (
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"braid/gateway"
)

type countingLimiter struct {
	noLimits
	turns, responseBytes atomic.Int64
}

func (*countingLimiter) Active() bool { return true }

func (l *countingLimiter) Flow([]byte) ([]byte, int64) {
	l.turns.Add(1)
	return nil, 0
}

func (l *countingLimiter) Done(_ []byte, _, resp proto.Message) {
	l.responseBytes.Add(int64(proto.Size(resp)))
}

func TestAStreamPaysForEachChunk(t *testing.T) {
	const keys, size = 40, 5000
	limiter := &countingLimiter{}
	f, disk := startBusy(t, func(c *gateway.Config) { c.Limiter = limiter })
	close(disk.open)
	for i := range keys {
		if _, err := f.kv.Put(t.Context(), &pb.PutRequest{Key: fmt.Append(nil, "a/", i), Value: make([]byte, size)}); err != nil {
			t.Fatal(err)
		}
	}
	limiter.turns.Store(0)
	chunks := int64(-1)
	stream, err := f.kv.RangeStream(t.Context(), &pb.RangeRequest{Key: []byte("a/"), RangeEnd: []byte("a0")})
	for ; err == nil; chunks++ {
		_, err = stream.Recv()
	}
	if !errors.Is(err, io.EOF) || chunks < 2 || limiter.turns.Load() != chunks || limiter.responseBytes.Load() < keys*size {
		t.Errorf("%d chunks took %d turns and paid for %d bytes: %v", chunks, limiter.turns.Load(), limiter.responseBytes.Load(), err)
	}
}
