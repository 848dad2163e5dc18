package integrity

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"braid/cmd/internal/corruption/integrity/integritypb"
	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/internal/rpcid"
)

const (
	// turnHoldPauses is how many RetryPauses a store has to begin its restart.
	turnHoldPauses = 10
	// turnMax bounds the wait for a store that does not return from its restart.
	turnMax = 10 * time.Minute
)

var turnCall = peercall.Method[*integritypb.TurnRequest, *integritypb.TurnResponse]{
	ID: rpcid.RepairTurn, Timeout: waitMax,
	Request: peercall.Proto[integritypb.TurnRequest](), Response: peercall.Proto[integritypb.TurnResponse](),
}

// turns lets one store at a time restart for a repair (Q8). That protects availability: no data depends on it.
type turns struct {
	peers      *peercall.Endpoint
	hold       time.Duration
	rebuilding func() bool

	mu     sync.Mutex
	holder raftid.StoreID
	since  time.Time
}

// take asks every live member, in one order so that the first decides between rivals. One that fails to respond has
// no say.
func (t *turns) take(ctx context.Context) error {
	store, members := t.peers.Self, t.peers.LiveMembers()
	slices.Sort(members)
	for _, member := range members {
		resp, err := turnCall.Call(ctx, t.peers, member, &integritypb.TurnRequest{Store: uint64(store)})
		if holder := raftid.StoreID(resp.GetHolder()); err == nil && holder != store {
			return fmt.Errorf("member %s is being repaired", holder)
		}
	}
	return ctx.Err()
}

func (t *turns) serve(_ context.Context, req *integritypb.TurnRequest) (*integritypb.TurnResponse, error) {
	return &integritypb.TurnResponse{Holder: uint64(t.grant(raftid.StoreID(req.Store), time.Now()))}, nil
}

// grant returns the store whose turn it is.
func (t *turns) grant(store raftid.StoreID, now time.Time) raftid.StoreID {
	if t.rebuilding() {
		return t.peers.Self
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	age := now.Sub(t.since)
	if taken := t.holder != 0 && (age < t.hold || age < turnMax && !t.peers.Alive(t.holder)); !taken || t.holder == store {
		t.holder, t.since = store, now
	}
	return t.holder
}
