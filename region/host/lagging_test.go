package host

import (
	"context"
	"testing"
	"testing/synctest"

	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// silentOrder is an order stream that never reaches a cut.
type silentOrder struct{ *testStore }

func (silentOrder) WaitMark(ctx context.Context, _ pdpb.RegionID, _ pdpb.Cut) error {
	<-ctx.Done()
	return ctx.Err()
}

// newLaggingServer returns a server that can read only at cut 0. Its pool must be closed.
func newLaggingServer(t *testing.T) *Server {
	s := newTestStore(t, Config{})
	s.fill()
	cfg := s.Host.cfg
	clear(s.groups)
	cfg.Replica.Order = silentOrder{s}
	h := New()
	s.must(h.Start(cfg))
	return &Server{Host: h, Pool: NewPool()}
}

func TestWaitingRangesDoNotDelayOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newLaggingServer(t)
		defer server.Pool.Close()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		read := func(cut pdpb.Cut) chan error {
			replied := make(chan error, 1)
			req := &regionpb.ReadRequest{Region: whole.ID, Epoch: whole.Epoch, Span: whole.Span, Cut: cut}
			server.handleRead(ctx, 1, req, func(_ []byte, err error) { replied <- err })
			synctest.Wait()
			return replied
		}
		for range heavyMax {
			if len(read(1<<40)) != 0 {
				t.Fatal("a read of a future cut did not wait")
			}
		}
		if replied := read(0); len(replied) == 0 || <-replied != nil {
			t.Error("a range that can be served waits behind those that cannot")
		}
	})
}

func TestWaitingBatchesDoNotDelayOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newLaggingServer(t)
		defer server.Pool.Close()
		read := func(cuts ...pdpb.Cut) chan []byte {
			var requests [][]byte
			for _, cut := range cuts {
				requests = append(requests, regionpb.AppendReadRequest(nil, &regionpb.ReadRequest{Region: whole.ID, Epoch: whole.Epoch, Span: whole.Span, Cut: cut}))
			}
			replied := make(chan []byte, 1)
			server.handleReadBatch(t.Context(), 1, requests, func(data []byte, err error) {
				if err != nil {
					t.Error(err)
				}
				replied <- data
			})
			synctest.Wait()
			return replied
		}
		var waiting chan []byte
		for range heavyMax {
			if waiting = read(0, 1<<40, 0); len(waiting) != 0 {
				t.Fatal("a read of a future cut did not wait")
			}
		}
		if len(read(0)) == 0 {
			t.Error("a batch that can be served waits behind those that cannot")
		}
		items, err := regionpb.DecodeBatch(<-waiting)
		if err != nil || len(items) != 3 {
			t.Fatalf("%d responses, %v; want 3", len(items), err)
		}
		for i, item := range items {
			if _, err := regionpb.DecodeReadResponse(item); (err != nil) != (i == 1) {
				t.Errorf("read %d: %v; only read 1 should fail", i, err)
			}
		}
	})
}
