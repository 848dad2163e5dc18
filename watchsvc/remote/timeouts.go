package remote

import (
	"context"
	"sync"
	"time"

	"braid/internal/raftid"
)

const (
	// stretchMax bounds how often a store's timeouts double.
	stretchMax = 3
	// narrowGrace is enough for a page on a link of 20 KiB/s.
	narrowGrace = time.Minute
)

// timeouts adapts the waits for each store, which may be far away or overloaded.
//
// A response that was abandoned still fills its link. If this store's own links are narrow, trying one source after
// another would fill them all, and no page would ever arrive. A response that is late while it arrives is still abandoned at
// first, in case just that source is narrow. Calls that start after that are prolonged while responses arrive.
type timeouts struct {
	cfg   *Config
	scale float64 // from Config.ElectionTimeout; at least 1

	mu          sync.Mutex
	stretch     map[raftid.StoreID]int
	silent      map[raftid.StoreID]bool // the last read timed out
	narrowUntil time.Duration
}

func newTimeouts(cfg *Config) *timeouts {
	return &timeouts{cfg: cfg, scale: max(1, cfg.ElectionTimeout.Seconds()), stretch: map[raftid.StoreID]int{}, silent: map[raftid.StoreID]bool{}}
}

// scaled adjusts a duration that suits the default election timeout.
func (t *timeouts) scaled(d time.Duration) time.Duration { return time.Duration(float64(d) * t.scale) }

// of returns the timeout for a store.
func (t *timeouts) of(store raftid.StoreID, usual time.Duration) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.scaled(usual) << t.stretch[store]
}

// grace returns for how long a call may outlast its timeout while its store's responses arrive.
func (t *timeouts) grace() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.cfg.Clock.Now() < t.narrowUntil {
		return narrowGrace
	}
	return 0
}

// observe doubles a store's timeouts after one has expired, and halves them when half would have sufficed.
func (t *timeouts) observe(store raftid.StoreID, took, timeout time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if took >= timeout && t.cfg.Network.Receiving(store) {
		t.narrowUntil = t.cfg.Clock.Now() + narrowGrace
	}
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
	data, err := h.cfg.Network.Call(ctx, store, method, request, timeout, h.timeouts.grace())
	if ctx.Err() == nil { // a canceled call says nothing about the store
		took := h.cfg.Clock.Now() - began
		h.timeouts.observe(store, took, timeout)
		h.timeouts.setSilent(store, err != nil && took >= timeout)
	}
	return data, err
}
