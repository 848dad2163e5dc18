package gateway_test

import (
	"context"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"braid/gateway"
)

func TestRefusedWritesHaveNotRun(t *testing.T) {
	const writes = 1000
	f, disk := startBusy(t, func(*gateway.Config) {})
	// The gateway refuses a write in time for its client's deadline.
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
	defer cancel()
	results := make(chan error, writes)
	for i := range writes {
		go func() { results <- write(ctx, f.kv, i, nil) }()
	}
	f.until("each write to start or return", func() bool { return int(disk.waiting.Load())+len(results) == writes })
	started := disk.waiting.Load()
	refused := writes - int(started)
	close(disk.open)
	served := int64(0)
	for i := range writes {
		if err := <-results; i < refused && err != rpctypes.ErrTooManyRequests {
			t.Fatalf("result %d, with %d refused: %v", i, refused, err)
		} else if err == nil {
			served++
		}
	}
	resp, err := f.kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("k")})
	if err != nil || started > writes/4 || resp.Kvs[0].Version < served || resp.Kvs[0].Version > started {
		t.Errorf("%d writes started and %d were served, and the key is %v (%v)", started, served, resp, err)
	}
	if counted := f.metric(`braid_admission_refused_total{reason="waited"}`); counted != refused {
		t.Errorf("%d writes were refused, and %d counted", refused, counted)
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
