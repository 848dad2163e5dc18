package host

import (
	"context"
	"errors"
	"math"
	"sync"

	"braid/internal/budget"
	"braid/internal/raftid"
	"braid/region/regionpb"
)

// ReadMemory admits the responses to other stores' reads. Each store has a pool of its own, so that
// one which stops receiving does not delay the others. A nil ReadMemory admits everything.
type ReadMemory struct {
	// PeerBytes bounds, for one store, both the pages that are being read and those that are unsent.
	PeerBytes int64
	// AfterSent calls f when the reply of the handler with this context has left its queue.
	AfterSent func(ctx context.Context, f func())

	pools sync.Map // raftid.StoreID to *budget.Pool
}

func (m *ReadMemory) account(store raftid.StoreID) *budget.Account {
	if m == nil {
		return nil
	}
	pool, ok := m.pools.Load(store)
	if !ok {
		// Pages have their own size limit.
		pool, _ = m.pools.LoadOrStore(store, budget.NewPool(budget.Limits{Shared: m.PeerBytes, Max: math.MaxInt32}))
	}
	return &budget.Account{Pool: pool.(*budget.Pool)}
}

// replied keeps a large reply charged until it is sent.
func (m *ReadMemory) replied(ctx context.Context, a *budget.Account, bytes int) {
	if a.Bytes() > budget.SmallBytes {
		m.AfterSent(ctx, a.Seal(int64(bytes)).Release)
	}
}

func (s *Server) readCharged(ctx context.Context, a *budget.Account, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	resp, err := a.Read(ctx, req, func(req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) { return s.Read(ctx, req) })
	if errors.Is(err, budget.ErrBusy) {
		err = regionpb.ErrorOf(regionpb.TooManyRequests)
	}
	return resp, err
}
