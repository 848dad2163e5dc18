package transport

import (
	"context"
	"errors"
	"testing"

	"braid/internal/raftid"
)

func TestLeaveWaitsForWritesAndStopsNewOnes(t *testing.T) {
	const write = 32
	replies := make(chan func([]byte, error), 1)
	nodes := cluster(t, 2, func(_ int, c *Config) { c.Linger = write }, func(i int, tr *Transport) {
		echoCalls(i, tr)
		tr.HandleCall(write, func(_ context.Context, _ raftid.StoreID, _ []byte, reply func([]byte, error)) { replies <- reply })
	})
	caller, leaver := nodes[0], nodes[1]
	for i, n := range nodes {
		eventually(t, "a call", func() bool { _, err := n.Call(t.Context(), raftid.StoreID(2-i), 40, nil); return err == nil })
	}
	written, left := make(chan error, 1), make(chan error, 1)
	go func() { _, err := caller.Call(t.Context(), 2, write, nil); written <- err }()
	reply := <-replies
	go func() { left <- leaver.Leave(t.Context(), true); leaver.stop(); close(left) }()
	q := caller.peer(2).calls
	eventually(t, "the notice", func() bool {
		q.mu.Lock()
		defer q.mu.Unlock()
		return !q.leavingUntil.IsZero()
	})
	_, err := caller.Call(t.Context(), 2, write, nil)
	if ce, ok := errors.AsType[*CallError](err); !ok || ce.Sent {
		t.Errorf("a write to a leaving store: %v", err)
	}
	if _, err := caller.Call(t.Context(), 2, 40, nil); err != nil || len(left) > 0 {
		t.Errorf("the store left with a write in flight: %v", err)
	}
	reply(nil, nil)
	if err := errors.Join(<-written, <-left, <-left); err != nil {
		t.Error(err)
	}
}
