package router_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/budget"
	"braid/router"
	"braid/router/routertest"
)

func TestOnlyTheFirstChunkIsRefusedForMemory(t *testing.T) {
	const capacity = 64 << 20
	store := routertest.New("k20")
	r := router.New(store, store, router.Options{RequestTimeout: time.Minute, RetryMin: time.Millisecond})
	var want []string
	for i := range 40 {
		want = append(want, fmt.Sprintf("k%02d", i))
		if _, err := r.Put(t.Context(), &pb.PutRequest{Key: []byte(want[i]), Value: make([]byte, 20<<10)}); err != nil {
			t.Fatal(err)
		}
	}
	pool := budget.NewPool(budget.Limits{Shared: capacity / 2, Max: capacity / 2, Wait: time.Millisecond})
	var got []string
	stream := func(afterFirstChunk func()) error {
		ctx := budget.NewContext(t.Context(), pool)
		defer ctx.Account.Reset()
		return r.RangeStream(ctx, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}, func(chunk *pb.RangeResponse) error {
			ctx.Account.Reset()
			if len(got) == 0 {
				afterFirstChunk()
			}
			for _, kv := range chunk.Kvs {
				got = append(got, string(kv.Key))
			}
			return nil
		})
	}

	all := pool.HoldFor(nil, capacity)
	if err := stream(func() {}); !errors.Is(err, budget.ErrBusy) || len(got) > 0 {
		t.Fatalf("a stream without memory for its first chunk sent %d keys: %v", len(got), err)
	}
	all.Release()

	// The memory returns only when the stream has waited for it in vain several times.
	takeMemory := func() {
		hold := pool.HoldFor(nil, capacity)
		go func() {
			defer hold.Release()
			for pool.Stats().Refused < 10 && t.Context().Err() == nil {
				time.Sleep(time.Millisecond)
			}
		}()
	}
	if err := stream(takeMemory); err != nil || !slices.Equal(got, want) {
		t.Errorf("a stream that had begun sent %v: %v", got, err)
	}
	if pool.Stats().Refused < 10 {
		t.Error("the stream did not need the memory")
	}
}
