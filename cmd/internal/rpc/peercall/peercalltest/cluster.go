// Package peercalltest connects endpoints in memory.
package peercalltest

import (
	"context"
	"sync"
	"testing"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
)

type handler = func(context.Context, raftid.StoreID, []byte, func([]byte, error))

type route struct {
	to     raftid.StoreID
	method transport.Method
}

// Cluster is a set of stores, numbered from 1. Set its fields before the first call.
type Cluster struct {
	Table     *pdpb.Cluster
	Endpoints map[raftid.StoreID]*peercall.Endpoint
	Down      map[raftid.StoreID]bool

	handlers map[route]handler
}

// New returns a cluster at the newest version, whose tasks end with the test.
func New(t *testing.T, size int) *Cluster {
	c := &Cluster{
		Table: &pdpb.Cluster{Level: pdpb.LevelMax}, Endpoints: map[raftid.StoreID]*peercall.Endpoint{},
		Down: map[raftid.StoreID]bool{}, handlers: map[route]handler{},
	}
	for id := raftid.StoreID(1); int(id) <= size; id++ {
		c.Table.Members = append(c.Table.Members, pdpb.Member{Store: pdpb.Store{ID: id}, Started: true})
		e := &peercall.Endpoint{Self: id, Network: network{c, id}, Table: func() *pdpb.Cluster { return c.Table }, Tasks: task.NewGroup()}
		t.Cleanup(e.Tasks.Close)
		c.Endpoints[id] = e
	}
	return c
}

type network struct {
	*Cluster
	self raftid.StoreID
}

func (n network) Alive(id raftid.StoreID) bool { return !n.Down[id] }

func (n network) HandleCall(m transport.Method, h handler) { n.handlers[route{n.self, m}] = h }

func (n network) Call(ctx context.Context, to raftid.StoreID, m transport.Method, payload []byte) ([]byte, error) {
	h := n.handlers[route{to, m}]
	if h == nil || n.Down[to] {
		return nil, &transport.CallError{Err: transport.ErrUnavailable}
	}
	var data []byte
	var once sync.Once
	done := make(chan error, 1)
	h(ctx, n.self, payload, func(b []byte, err error) { once.Do(func() { data = b; done <- err }) })
	select {
	case err := <-done:
		if err != nil {
			return nil, &transport.CallError{Sent: true, Remote: true, Err: err}
		}
		return data, nil
	case <-ctx.Done():
		return nil, &transport.CallError{Sent: true, Err: ctx.Err()}
	}
}
