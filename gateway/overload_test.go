package gateway_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"braid/gateway"
)

// heldKV holds the puts of one prefix until it is released, and counts them.
type heldKV struct {
	gateway.KV
	started atomic.Int64
	release chan struct{}
}

func (h *heldKV) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	if string(r.Key) == "/flood/a/key" {
		h.started.Add(1)
		<-h.release
	}
	return h.KV.Put(ctx, r)
}

func TestRefusedWritesHaveNotRun(t *testing.T) {
	const writes = 200
	held := &heldKV{release: make(chan struct{})}
	f := &tightFixture{t: t, fixture: start(t, func(c *gateway.Config) { held.KV, c.KV, c.RequestTimeout = c.KV, held, 2*time.Second })}
	kv, results := pb.NewKVClient(f.conn), make(chan error, writes)
	for range writes {
		go func() {
			_, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte("/flood/a/key")})
			results <- rpctypes.Error(err)
		}()
	}
	f.until("each write to start or return", func() bool { return int(held.started.Load())+len(results) == writes })
	started, refused := held.started.Load(), len(results)
	close(held.release)
	for i := range writes {
		if err := <-results; i < refused && err != rpctypes.ErrTooManyRequests || i >= refused && err != nil {
			t.Fatalf("result %d, with %d refused: %v", i, refused, err)
		}
	}
	resp, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("/flood/a/key")})
	if err != nil || started > 64 || resp.Kvs[0].Version != started {
		t.Errorf("%d writes started, and the key is %v (%v)", started, resp, err)
	}
}

func TestSlowRequestLogHasABudget(t *testing.T) {
	const requests = 1000
	core, logs := observer.New(zap.WarnLevel)
	f := start(t, func(c *gateway.Config) { c.Logger, c.WarnDuration = zap.New(core), time.Nanosecond })
	put := func() {
		if _, err := pb.NewKVClient(f.conn).Put(t.Context(), &pb.PutRequest{Key: []byte("key")}); err != nil {
			t.Fatal(err)
		}
	}
	sent, counted := 0, 0
	// The line after the next pause counts all that were omitted.
	for ; sent < requests || counted != sent; sent++ {
		put()
		for _, line := range logs.TakeAll() {
			omitted, _ := line.ContextMap()["similar-lines-omitted"].(int64)
			if counted += 1 + int(omitted); sent > 300 && omitted == 0 {
				t.Fatalf("request %d has a line of its own", sent)
			}
		}
	}
}
