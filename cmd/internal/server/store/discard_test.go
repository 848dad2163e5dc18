package store

import (
	"testing"

	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/region/host"
)

// The store has no host, so a drop would panic.
func TestRemovedMemberDropsNothing(t *testing.T) {
	table := &pdpb.Cluster{Removed: []raftid.StoreID{1}}
	s := &Store{cfg: &Config{Peers: &peercall.Endpoint{Self: 1, Table: func() *pdpb.Cluster { return table }}}}
	s.wakeups[host.TaskDiscard] = make(chan struct{}, 1)
	s.wakeups[host.TaskDiscard] <- struct{}{}
	s.discardLoop(t.Context(), nil)
	if len(s.wakeups[host.TaskDiscard]) > 0 {
		t.Error("the loop ended before it was woken")
	}
}
