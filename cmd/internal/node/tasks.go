package node

import "sync"

// tasks are the node's goroutines. Unlike a sync.WaitGroup it may be used while the node stops, when requests
// from peers still arrive.
type tasks struct {
	mu     sync.Mutex
	closed bool
	wg     sync.WaitGroup
}

// Go starts a task. After Close it drops it: the connections are gone, and storage is about to close.
func (t *tasks) Go(task func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.closed {
		t.wg.Go(task)
	}
}

// Close waits for the running tasks.
func (t *tasks) Close() {
	t.mu.Lock()
	t.closed = true
	t.mu.Unlock()
	t.wg.Wait()
}
