// Package peercall makes typed calls between the stores of a cluster.
//
// A Method declares its number, encoding and limits once, for both ends. Requests to regions,
// PD, watches and leases are hot paths and use the transport directly.
package peercall

import (
	"context"
	"sync"

	"braid/cmd/internal/base/task"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
)

// Network is the part of *transport.Transport that calls need. It also delivers calls to the local store.
type Network interface {
	Alive(raftid.StoreID) bool
	Call(ctx context.Context, to raftid.StoreID, m transport.Method, payload []byte) ([]byte, error)
	HandleCall(transport.Method, func(ctx context.Context, from raftid.StoreID, payload []byte, reply func([]byte, error)))
}

// Endpoint is a store's access to its peers. It is safe for concurrent use.
type Endpoint struct {
	Self raftid.StoreID
	Network
	// Table returns the newest known member table without blocking.
	Table func() *pdpb.Cluster
	// Tasks runs the handlers that block.
	Tasks *task.Group

	mu      sync.Mutex
	running map[*Limit]int
}

// Members returns all members, including the local store.
func (e *Endpoint) Members() []raftid.StoreID {
	return e.members(func(raftid.StoreID) bool { return true })
}

// LiveMembers returns the members that are up, including the local store.
func (e *Endpoint) LiveMembers() []raftid.StoreID { return e.members(e.Alive) }

// LivePeers returns the other members that are up.
func (e *Endpoint) LivePeers() []raftid.StoreID {
	return e.members(func(id raftid.StoreID) bool { return id != e.Self && e.Alive(id) })
}

func (e *Endpoint) members(keep func(raftid.StoreID) bool) (ids []raftid.StoreID) {
	for _, m := range e.Table().Members {
		if keep(m.ID) {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// Limit bounds the requests that a store serves at a time, over all methods that share it. More are refused.
type Limit struct {
	Name string // for the error
	Max  int
}

func (e *Endpoint) acquire(l *Limit) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.running[l] >= l.Max {
		return false
	}
	if e.running == nil {
		e.running = map[*Limit]int{}
	}
	e.running[l]++
	return true
}

func (e *Endpoint) release(l *Limit) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.running[l]--
}
