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

func TestWaitingRangesDoNotDelayOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestStore(t, Config{})
		s.fill()
		cfg := s.Host.cfg
		clear(s.groups)
		cfg.Replica.Order = silentOrder{s}
		h := New()
		s.must(h.Start(cfg))
		server := &Server{Host: h, Pool: NewPool()}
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
