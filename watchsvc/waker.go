package watchsvc

import (
	"runtime"
	"slices"
	"sync"
)

// waker wakes the streams of an event with very many watchers a few at a time. Go's scheduler serves goroutines in
// order, so if all were woken at once, each step of every other request would wait for thousands of sends.
type waker struct {
	batch int
	ready chan struct{}

	mu      sync.Mutex
	streams []*Stream
}

func newWaker() *waker {
	return &waker{batch: 32 * runtime.GOMAXPROCS(0), ready: make(chan struct{}, 1)}
}

// wake signals a stream that is one of so many. A nil waker does so at once.
func (w *waker) wake(s *Stream, of int) {
	if w == nil || of <= 4*w.batch {
		signal(s.ready)
	} else if !s.asleep.Load() && !s.asleep.Swap(true) {
		w.mu.Lock()
		w.streams = append(w.streams, s)
		w.mu.Unlock()
		signal(w.ready)
	}
}

func (w *waker) run(done <-chan struct{}) {
	for {
		select {
		case <-done:
			return
		case <-w.ready:
		}
		w.mu.Lock()
		streams := w.streams
		w.streams = nil
		w.mu.Unlock()
		for batch := range slices.Chunk(streams, w.batch) {
			for _, s := range batch {
				s.asleep.Store(false)
				signal(s.ready)
			}
			runtime.Gosched()
		}
	}
}
