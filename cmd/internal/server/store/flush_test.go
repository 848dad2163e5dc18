package store

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestRequestedFlushesDoNotStallTheEngine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const sublevelsHigh = 16
		var sublevels atomic.Int32
		requests, ended, failure := make(chan struct{}, 1), make(chan error), errors.New("disk failed")
		var failing atomic.Bool
		go func() {
			ended <- flushOnRequest(t.Context(), requests, func() bool { return sublevels.Load() >= sublevelsHigh }, func() error {
				if failing.Load() {
					return failure
				}
				sublevels.Add(1)
				return nil
			})
		}()
		for range sublevelsHigh + 1 {
			requests <- struct{}{}
			synctest.Wait()
		}
		time.Sleep(flushDelayMax / 2)
		if n := sublevels.Load(); n != sublevelsHigh {
			t.Errorf("level 0 has %d sublevels", n)
		}
		sublevels.Store(0)
		time.Sleep(time.Second)
		if n := sublevels.Load(); n != 1 {
			t.Errorf("%d flushes followed the LSM compaction, want the one that was postponed", n)
		}
		sublevels.Store(sublevelsHigh) // for good, as on a full disk
		requests <- struct{}{}
		time.Sleep(2 * flushDelayMax)
		if n := sublevels.Swap(0) - sublevelsHigh; n != 1 {
			t.Errorf("%d flushes during a stall that does not end, want 1", n)
		}
		failing.Store(true)
		requests <- struct{}{}
		if err := <-ended; !errors.Is(err, failure) {
			t.Errorf("got %v, want %v", err, failure)
		}
	})
}
