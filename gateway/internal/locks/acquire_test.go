package locks

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// latency is how long the response to a write takes.
const latency = time.Second

// heldLock is a store with a holder that never leaves, and room for one waiter's key.
type heldLock struct {
	pb.KVClient
	clientv3.Watcher

	mu       sync.Mutex
	revision int64
	waiter   *mvccpb.KeyValue
	failures int       // of the next deletions
	deadline time.Time // that the last creation named
}

var holder = &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 1}, Kvs: []*mvccpb.KeyValue{{Key: []byte("l/holder"), CreateRevision: 1}}}

func (h *heldLock) Range(context.Context, *pb.RangeRequest, ...grpc.CallOption) (*pb.RangeResponse, error) {
	return holder, nil
}

func (h *heldLock) Watch(ctx context.Context, _ string, _ ...clientv3.OpOption) clientv3.WatchChan {
	ch := make(chan clientv3.WatchResponse)
	context.AfterFunc(ctx, func() { close(ch) })
	return ch
}

func (h *heldLock) Txn(ctx context.Context, req *pb.TxnRequest, _ ...grpc.CallOption) (*pb.TxnResponse, error) {
	if req.Success[0].GetRequestDeleteRange() != nil {
		time.Sleep(latency) // so that a later request can overtake it
	}
	resp, err := h.apply(ctx, req)
	select {
	case <-time.After(latency):
		return resp, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (h *heldLock) apply(ctx context.Context, req *pb.TxnRequest) (*pb.TxnResponse, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	compare, deletes := req.Compare[0], req.Success[0].GetRequestDeleteRange() != nil
	holds := compare.GetCreateRevision() == h.waiter.GetCreateRevision()
	if compare.Target == pb.Compare_MOD {
		holds = compare.GetModRevision() == h.waiter.GetModRevision()
	}
	switch {
	case deletes && h.failures > 0:
		h.failures--
		return nil, rpctypes.ErrGRPCTimeout
	case holds && deletes:
		h.waiter = nil
	case holds && h.waiter == nil:
		h.revision++
		h.waiter = &mvccpb.KeyValue{CreateRevision: h.revision, ModRevision: h.revision, Version: 1}
		sent, _ := metadata.FromOutgoingContext(ctx)
		h.deadline = ClientDeadline(metadata.NewIncomingContext(ctx, sent))
	case holds:
		h.revision++
		h.waiter = &mvccpb.KeyValue{CreateRevision: h.waiter.CreateRevision, ModRevision: h.revision, Version: h.waiter.Version + 1}
	}
	resp := &pb.TxnResponse{Header: &pb.ResponseHeader{Revision: h.revision}, Succeeded: holds}
	for _, r := range []*pb.RangeResponse{{Kvs: []*mvccpb.KeyValue{h.waiter}}, holder} {
		resp.Responses = append(resp.Responses, &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: r}})
	}
	return resp, nil
}

// hasKey reports whether the waiter's key is left after a while.
func (h *heldLock) hasKey() bool {
	time.Sleep(time.Minute)
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.waiter != nil
}

func serveHeldLock(t *testing.T, failures int) (*Service, *heldLock) {
	h := &heldLock{revision: 1, failures: failures}
	s := New(Config{KV: clientv3.NewKVFromKVClient(h, nil), Watcher: h, Logger: zap.NewNop(), ForCleanup: func(ctx context.Context) context.Context { return ctx },
		CheckLease: func(context.Context, int64) error { return nil }})
	t.Cleanup(func() { s.Stop(t.Context()) })
	return s, h
}

// lockFor begins a call whose client leaves after a time.
func lockFor(t *testing.T, s *Service, patience time.Duration) <-chan error {
	result := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		_, err := s.Lock(ctx, &v3lockpb.LockRequest{Name: []byte("l"), Lease: 1})
		result <- err
	}()
	return result
}

func TestClientLeavesDuringTheCreation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, h := serveHeldLock(t, 0)
		deadline := time.Now().Add(latency / 2)
		if err := <-lockFor(t, s, latency/2); !errors.Is(err, context.DeadlineExceeded) || h.hasKey() {
			t.Errorf("got %v, and the key %v", err, h.waiter)
		}
		if !h.deadline.Equal(deadline) {
			t.Errorf("admission got the deadline %v, want %v", h.deadline, deadline)
		}
	})
}

func TestCleanupIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, h := serveHeldLock(t, 5)
		<-lockFor(t, s, 2*latency)
		if h.hasKey() {
			t.Error("the key stays")
		}
	})
}

func TestRepeatedCallDoesNotAdoptAnAbandonedKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, h := serveHeldLock(t, 0)
		lockFor(t, s, latency/4)
		time.Sleep(latency / 2)
		<-lockFor(t, s, 10*latency)
		if h.hasKey() || len(s.callers) > 0 {
			t.Errorf("the key %v and the calls %v stay", h.waiter, s.callers)
		}
	})
}

func TestStopEndsAFailingCleanup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, h := serveHeldLock(t, 1000)
		waiting := lockFor(t, s, time.Hour)
		time.Sleep(2 * latency)
		ctx, cancel := context.WithTimeout(t.Context(), 10*latency)
		defer cancel()
		s.Stop(ctx)
		if ctx.Err() == nil || !h.hasKey() {
			t.Error("Stop did not wait for the cleanup")
		}
		for _, call := range []<-chan error{waiting, lockFor(t, s, time.Hour)} {
			if err := <-call; !errors.Is(err, rpctypes.ErrGRPCStopped) {
				t.Errorf("got %v", err)
			}
		}
	})
}

func TestCallThatWaitsAtAStopCreatesNoKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, h := serveHeldLock(t, 0)
		lockFor(t, s, 2*latency)
		time.Sleep(2*latency + latency/2)
		waiting := lockFor(t, s, time.Hour) // for the first call's cleanup
		synctest.Wait()
		// That is enough for the cleanup and a creation, but not for a second cleanup.
		ctx, cancel := context.WithTimeout(t.Context(), 2*latency)
		defer cancel()
		s.Stop(ctx)
		if err := <-waiting; !errors.Is(err, rpctypes.ErrGRPCStopped) || h.hasKey() {
			t.Errorf("got %v, and the key %v", err, h.waiter)
		}
	})
}
