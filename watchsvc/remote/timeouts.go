package remote

import (
	"context"
	"sync"
	"time"

	"braid/raftstore/raftid"
)

// stretchMax bounds how often a store's timeouts double.
const stretchMax = 3

// timeouts adapts the waits for each store. A full page may need longer than the usual timeout on a narrow
// link, and would otherwise never arrive.
type timeouts struct {
	scale float64 // from Config.ElectionTimeout; at least 1

	mu      sync.Mutex
	stretch map[raftid.StoreID]int
	silent  map[raftid.StoreID]bool // the last read timed out
}

func newTimeouts(election time.Duration) *timeouts {
	return &timeouts{scale: max(1, election.Seconds()), stretch: map[raftid.StoreID]int{}, silent: map[raftid.StoreID]bool{}}
}

// scaled adjusts a duration that suits the default election timeout.
func (t *timeouts) scaled(d time.Duration) time.Duration { return time.Duration(float64(d) * t.scale) }

// of returns the timeout for a store.
func (t *timeouts) of(store raftid.StoreID, usual time.Duration) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.scaled(usual) << t.stretch[store]
}

// observe doubles a store's timeouts after one has expired, and halves them when half would have sufficed.
func (t *timeouts) observe(store raftid.StoreID, took, timeout time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch n := t.stretch[store]; {
	case took >= timeout:
		t.stretch[store] = min(n+1, stretchMax)
	case took >= timeout/2:
	case n > 1:
		t.stretch[store] = n - 1
	default:
		delete(t.stretch, store)
	}
}

func (t *timeouts) isSilent(store raftid.StoreID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.silent[store]
}

func (t *timeouts) setSilent(store raftid.StoreID, silent bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.silent[store] = silent
}

// callStore calls a store for a page of history or previous values.
func (h *History) callStore(ctx context.Context, store raftid.StoreID, method uint8, request []byte) ([]byte, error) {
	began, timeout := h.cfg.Clock.Now(), h.timeouts.of(store, readTimeout)
	data, err := h.cfg.Network.Call(ctx, store, method, request, timeout)
	if ctx.Err() == nil { // a canceled call says nothing about the store
		took := h.cfg.Clock.Now() - began
		h.timeouts.observe(store, took, timeout)
		h.timeouts.setSilent(store, err != nil && took >= timeout)
	}
	return data, err
}
