package applications

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"braid/cmd/tests/proc"
)

// writeInterval leaves most of a small machine to the servers.
const writeInterval = 200 * time.Millisecond

// writer writes numbered items through an application, each once, so that requests are in flight when a node dies.
type writer struct {
	t      *testing.T
	cancel context.CancelFunc
	done   sync.WaitGroup

	mu      sync.Mutex
	begun   int
	acked   []int
	lastErr error
}

func startWriter(t *testing.T, write func(ctx context.Context, item int) error) *writer {
	running, cancel := context.WithCancel(t.Context())
	w := &writer{t: t, cancel: cancel}
	w.done.Go(func() {
		for proc.Wait(running, writeInterval) == nil {
			item := w.begin()
			ctx, cancel := context.WithTimeout(t.Context(), bounds.Attempt)
			w.finish(item, write(ctx, item))
			cancel()
		}
	})
	t.Cleanup(w.done.Wait)
	return w
}

func (w *writer) begin() (item int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.begun++
	return w.begun
}

func (w *writer) finish(item int, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		w.lastErr = err
		return
	}
	w.acked = append(w.acked, item)
}

func (w *writer) state() (begun int, acked []int, lastErr error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.begun, slices.Clone(w.acked), w.lastErr
}

// await waits until stepWrites items that begin from now on are acknowledged.
func (w *writer) await(when string) {
	w.t.Helper()
	before, _, _ := w.state()
	bounds.Eventually(w.t, "writing "+when, func(context.Context) error {
		_, acked, lastErr := w.state()
		older, _ := slices.BinarySearch(acked, before+1)
		if count := len(acked) - older; count < stepWrites {
			return fmt.Errorf("%d of %d writes; the last error is %v", count, stepWrites, lastErr)
		}
		return nil
	})
}

// stop lets the current write finish, and returns the acknowledged items.
func (w *writer) stop() []int {
	w.cancel()
	w.done.Wait()
	begun, acked, lastErr := w.state()
	w.t.Logf("%d of %d writes were acknowledged; the last error is %v", len(acked), begun, lastErr)
	return acked
}
