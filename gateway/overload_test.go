package gateway_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/gateway"
)

func TestRefusedWritesHaveNotRun(t *testing.T) {
	const writes = 1000
	f := &tightFixture{t: t, fixture: start(t, func(c *gateway.Config) { c.RequestTimeout = 400 * time.Millisecond })}
	var started atomic.Int64
	release := make(chan struct{})
	f.store.Fail = func(op string) error {
		if op == "write" {
			started.Add(1)
			<-release
		}
		return nil
	}
	results := make(chan error, writes)
	for i := range writes {
		go func() { results <- write(t.Context(), pb.NewKVClient(f.conn), i, nil) }()
	}
	f.until("each write to start or return", func() bool { return int(started.Load())+len(results) == writes })
	held := started.Load()
	close(release)
	refused := 0
	for range writes {
		if <-results == rpctypes.ErrTooManyRequests {
			refused++
		}
	}
	counted := f.metric(`braid_admission_refused_total{reason="waited"}`)
	if refused == 0 || counted != refused || started.Load() != held || int(held)+refused > writes {
		t.Errorf("%d writes were refused and %d counted; %d had reached the store, and %d in the end", refused, counted, held, started.Load())
	}
}

func TestBacklogNamesTheRegionThatWritesWaitFor(t *testing.T) {
	f := &tightFixture{t: t, fixture: start(t, nil, "a")}
	release := make(chan struct{})
	f.store.Fail = func(op string) error {
		if op == "write" {
			<-release
		}
		return nil
	}
	var writes sync.WaitGroup
	defer writes.Wait()
	defer close(release)
	for range 1000 {
		writes.Go(func() {
			if _, err := pb.NewKVClient(f.conn).Put(t.Context(), &pb.PutRequest{Key: []byte("key")}); err != nil {
				t.Error(err)
			}
		})
	}
	var deferred map[uint64]int64
	f.until("writes to be deferred", func() bool { deferred = f.server.Backlog().TakeDeferred(); return len(deferred) > 0 })
	if _, ok := deferred[uint64(f.store.Regions()[1].ID)]; !ok || len(deferred) != 1 {
		t.Errorf("deferred writes by region: %v", deferred)
	}
}
