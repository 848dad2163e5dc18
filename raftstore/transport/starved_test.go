package transport

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"braid/internal/raftid"
)

// starveNetwork keeps the only processor's local run queue occupied, as a saturated node's goroutines do. Timers still
// fire on time. Goroutines that wait for the network wake into the global queue, which gets one turn in 61.
func starveNetwork(until time.Time) {
	const turn = 500 * time.Microsecond // too short to be preempted
	done := make(chan struct{})
	var run func()
	run = func() {
		end := time.Now().Add(turn)
		for time.Now().Before(end) {
		}
		if time.Now().After(until) {
			close(done)
			return
		}
		go run()
		go func() {}() // moves the successor from the scheduler's fast slot to the local queue
	}
	go run()
	<-done
}

// A store that is too busy to read its sockets must not take that for the silence of its peers.
func TestStarvedStoreKeepsItsPeers(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const downAfter = 200 * time.Millisecond
	var downs atomic.Int64
	held := make(chan func([]byte, error), 1)
	nodes := cluster(t, 3, func(_ int, c *Config) { c.PingInterval, c.DownAfter = downAfter/4, downAfter }, func(_ int, tr *Transport) {
		tr.OnDown(func(raftid.StoreID) { downs.Add(1) })
		tr.HandleCall(40, func(_ context.Context, _ raftid.StoreID, _ []byte, reply func([]byte, error)) { reply(nil, nil) })
		tr.HandleCall(41, func(_ context.Context, _ raftid.StoreID, _ []byte, reply func([]byte, error)) { held <- reply })
	})
	for _, from := range nodes {
		for _, to := range nodes {
			eventually(t, "a call", func() bool { _, err := from.Call(t.Context(), to.cfg.Self, 40, nil); return err == nil })
		}
	}
	result := make(chan error, 1)
	go func() {
		_, err := nodes[0].Call(t.Context(), 2, 41, nil)
		result <- err
	}()
	var reply func([]byte, error)
	select {
	case reply = <-held:
	case err := <-result:
		t.Fatalf("the call failed before the store was starved: %v", err)
	}

	starveNetwork(time.Now().Add(10 * downAfter))
	reply(nil, nil)
	if err := <-result; err != nil {
		t.Errorf("the call in flight failed: %v", err)
	}
	if n := downs.Load(); n > 0 {
		t.Errorf("peers were reported down %d times", n)
	}
}
