package transport

import (
	"bytes"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"braid/internal/cursor"
	"braid/internal/raftid"
)

// payloadsOfAllSizes lie in one of gRPC's buffers or in many. The smallest have a buffer that is not reused.
func payloadsOfAllSizes(t *testing.T) (payloads [][]byte) {
	random := rand.NewChaCha8([32]byte{})
	for size := 1; size < 4<<20; size = size*3 + 1 {
		payload := make([]byte, size)
		if _, err := random.Read(payload); err != nil {
			t.Fatal(err)
		}
		payloads = append(payloads, payload)
	}
	return payloads
}

// Buffers are overwritten when they are released (TestMain), so a payload that referred to one would change.
func TestKeptFramesOutliveTheirBuffers(t *testing.T) {
	payloads := payloadsOfAllSizes(t)
	for _, kind := range []Kind{KindOrder, KindRaft} {
		arrived := make(chan []byte, len(payloads)+2)
		nodes := cluster(t, 2, nil, func(_ int, tr *Transport) {
			tr.Handle(KindOrder, func(_ raftid.StoreID, payload []byte) { arrived <- payload })
			tr.HandleRaft(func(_ raftid.StoreID, batch cursor.Pieces) { arrived <- batch.Copy() })
		})
		eventually(t, "an open stream", func() bool { return nodes[1].Alive(1) && nodes[0].Send(2, kind) })
		<-arrived
		var kept [][]byte
		for _, payload := range append(payloads, nil) { // the last one arrives when all earlier buffers are released
			if !nodes[0].Send(2, kind, payload[:len(payload)/3], nil, payload[len(payload)/3:]) {
				t.Fatal("a frame was dropped")
			}
			kept = append(kept, <-arrived)
		}
		if !slices.EqualFunc(kept[:len(payloads)], payloads, bytes.Equal) {
			t.Errorf("payloads of kind %d have changed", kind)
		}
	}
}

func TestRequestsAndRepliesOutliveTheirBuffers(t *testing.T) {
	const keeps, borrows = 32, 33
	nodes := cluster(t, 2, func(_ int, c *Config) { c.Borrows = borrows }, func(_ int, tr *Transport) {
		// The reply is encoded later, by another goroutine.
		tr.HandleCall(keeps, func(_ context.Context, _ raftid.StoreID, b []byte, reply func([]byte, error)) { reply(b, nil) })
		tr.HandleCall(borrows, func(_ context.Context, _ raftid.StoreID, b []byte, reply func([]byte, error)) {
			reply(bytes.Clone(b), nil)
		})
	})
	eventually(t, "an open stream", func() bool { _, err := nodes[0].Call(t.Context(), 2, keeps, nil); return err == nil })
	payloads := payloadsOfAllSizes(t)
	for _, method := range []Method{keeps, borrows} {
		replies := make([][]byte, len(payloads))
		var calls sync.WaitGroup
		for i, payload := range payloads {
			calls.Go(func() {
				request := bytes.Clone(payload)
				var err error
				replies[i], err = nodes[0].Call(t.Context(), 2, method, request)
				clear(request)
				if err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		if !slices.EqualFunc(replies, payloads, bytes.Equal) {
			t.Errorf("the replies of method %d differ from the requests", method)
		}
	}
}

// Its caller reuses the payload.
func TestCancelledCallIsNotEncoded(t *testing.T) {
	q := newCallQueue(1 << 20)
	q.setUp(true)
	c := &call{method: 1, payload: []byte("reused"), done: make(chan struct{})}
	if err := q.start(c); err != nil {
		t.Fatal(err)
	}
	q.cancel(c, context.Canceled)
	message, _, _ := q.take()
	if bytes.Contains(message.ReadOnlyData(), []byte("reused")) {
		t.Errorf("the message is %q", message.ReadOnlyData())
	}
}
