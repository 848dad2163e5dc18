package peercall_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"braid/cmd/internal/rpc/peercall"
	"braid/cmd/internal/rpc/peercall/peercalltest"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

type number = wrapperspb.UInt64Value

func newMethod() *peercall.Method[*number, *number] {
	return &peercall.Method[*number, *number]{ID: 200, Request: peercall.Proto[number](), Response: peercall.Proto[number]()}
}

func TestCallAll(t *testing.T) {
	c, m := peercalltest.New(t, 4), newMethod()
	c.Down[4] = true
	for id, e := range c.Endpoints {
		m.Handle(e, func(_ context.Context, n *number) (*number, error) {
			if id == 3 {
				return nil, errors.New("refused")
			}
			return &number{Value: n.Value + uint64(id)}, nil
		})
	}
	e := c.Endpoints[1]
	got, failed := m.CallAll(t.Context(), e, e.Members(), &number{Value: 10})
	if len(got) != 2 || got[1].GetValue() != 11 || got[2].GetValue() != 12 || !slices.Equal(slices.Sorted(maps.Keys(failed)), []raftid.StoreID{3, 4}) {
		t.Errorf("responses %v, failures %v", got, failed)
	}
	if got := e.LivePeers(); !slices.Equal(got, []raftid.StoreID{2, 3}) {
		t.Errorf("live peers %v", got)
	}
}

func TestSharedLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, slow, quick := peercalltest.New(t, 2), newMethod(), newMethod()
		slow.Limit, slow.Timeout = &peercall.Limit{Name: "test", Max: 1}, time.Second
		quick.ID, quick.Limit = 201, slow.Limit
		client, server := c.Endpoints[1], c.Endpoints[2]
		slow.Handle(server, func(ctx context.Context, _ *number) (*number, error) { <-ctx.Done(); return nil, ctx.Err() })
		quick.Handle(server, func(_ context.Context, n *number) (*number, error) { return n, nil })

		done := make(chan error)
		go func() { _, err := slow.Call(t.Context(), client, 2, &number{}); done <- err }()
		synctest.Wait()
		for _, from := range c.Endpoints {
			if _, err := quick.Call(t.Context(), from, 2, &number{}); err == nil || err.Error() != "too many test requests" {
				t.Errorf("over the limit, from store %s: %v", from.Self, err)
			}
		}
		if err := <-done; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("slow call: %v", err)
		}
		synctest.Wait()
		if _, err := quick.Call(t.Context(), client, 2, &number{}); err != nil {
			t.Errorf("after the slow call: %v", err)
		}
	})
}

func TestStoppingStoreCancelsHandlers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, m := peercalltest.New(t, 2), newMethod()
		m.Handle(c.Endpoints[2], func(ctx context.Context, _ *number) (*number, error) { <-ctx.Done(); return nil, ctx.Err() })
		time.AfterFunc(time.Second, c.Endpoints[2].Tasks.Close)
		if _, err := m.Call(t.Context(), c.Endpoints[1], 2, &number{}); !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
}

func TestMalformedRequestIsRefused(t *testing.T) {
	c := peercalltest.New(t, 1)
	m := &peercall.Method[bool, peercall.None]{ID: 200, Request: peercall.Binary(pdpb.AppendBool, (*pdpb.Dec).Bool), Response: peercall.Empty()}
	m.HandleInline(c.Endpoints[1], func(_ raftid.StoreID, _ bool, reply func(peercall.None, error)) { reply(peercall.None{}, nil) })
	for payload, valid := range map[string]bool{"": false, "\x01": true, "\x01\x01": false} {
		if _, err := c.Endpoints[1].Call(t.Context(), 1, m.ID, []byte(payload)); (err == nil) != valid {
			t.Errorf("%q: %v", payload, err)
		}
	}
}
