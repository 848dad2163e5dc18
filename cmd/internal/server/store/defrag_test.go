package store

import (
	"context"
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/base/task"
	"braid/mvcc"
	"braid/pd/pdpb"
)

func TestRepeatedDefragmentationsJoin(t *testing.T) {
	q := newDefragQueue()
	node, stop := context.WithCancel(t.Context())
	began, results := make(chan mvcc.Revision), make(chan error)
	go q.serve(node, func(ctx context.Context, floor mvcc.Revision) error {
		began <- floor
		select {
		case err := <-results:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	expectRun := func(floor mvcc.Revision) {
		t.Helper()
		if got := <-began; got != floor {
			t.Fatalf("a defragmentation began for revision %d, want %d", got, floor)
		}
	}
	expectResult := func(ctx context.Context, r *defragRun, want error) {
		t.Helper()
		if err := q.await(ctx, r); !errors.Is(err, want) {
			t.Fatalf("a request returned %v, want %v", err, want)
		}
	}

	first := q.join(5)
	expectRun(5)
	gone, leave := context.WithCancel(t.Context())
	leave()
	expectResult(gone, first, context.Canceled)
	second := q.join(7)
	if q.join(5) != first || second == first || q.join(9) != second || q.join(8) != second {
		t.Fatal("requests must share a run exactly if it covers their compaction")
	}
	failure := errors.New("failure")
	results <- failure
	expectResult(t.Context(), first, failure)
	expectRun(9)
	results <- nil
	expectResult(t.Context(), second, nil)

	third := q.join(9)
	expectRun(9)
	waiting := q.join(10)
	stop()
	for _, r := range []*defragRun{third, waiting, q.join(11)} {
		expectResult(t.Context(), r, errDefragStopped)
	}
}

func TestDefragmentationOutlivesItsClient(t *testing.T) {
	f := start(t, pdpb.MultiGroup)
	old, newest := f.put("k"), f.put("k")
	_, err := f.router.Compact(f.ctx, &pb.CompactionRequest{Revision: int64(newest)})
	f.check(err)

	// Occupy the reclaim loop until the client has left.
	entered, release := make(chan struct{}), make(chan struct{})
	go func() {
		_ = f.GC.inReclaimLoop(f.ctx, func(context.Context) error { // fails only when the test ends
			close(entered)
			<-release
			return nil
		})
	}()
	<-entered
	client, leave := context.WithCancel(f.ctx)
	result := make(chan error)
	go func() { result <- f.GC.Defragment(client, time.Minute) }()
	var run *defragRun
	for q := f.GC.defrags; run == nil && task.Sleep(f.ctx, time.Millisecond) == nil; {
		q.mu.Lock()
		run = q.running
		q.mu.Unlock()
	}
	leave()
	err = <-result
	flushes := f.cfg.Engine.Metrics().Flushes
	close(release)
	if !errors.Is(err, context.Canceled) || run == nil {
		t.Fatalf("the client got %v, and the run is %v", err, run)
	}
	f.check(f.GC.defrags.await(f.ctx, run))
	if f.stored("k", old) || f.cfg.Engine.Metrics().Flushes == flushes {
		t.Error("the defragmentation ended with its client")
	}
}
