package gateway

import (
	"net"
	"runtime"
	"sync"
)

// readsPerRound reads from clients, for each processor, may start new work before the work that is ready gets a turn.
const readsPerRound = 8

// turnstile keeps a burst of requests in the sockets. Go's scheduler has no priorities: thousands of requests that
// arrive together would otherwise all run before the next heartbeat is read, and a busy node would seem to be dead.
type turnstile struct {
	mu           sync.Mutex
	reads, round int
}

func newTurnstile() *turnstile { return &turnstile{round: readsPerRound * runtime.GOMAXPROCS(0)} }

// pass returns at once on a node with an idle processor.
func (t *turnstile) pass() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.reads++; t.reads == t.round {
		t.reads = 0
		runtime.Gosched() // with the lock, so that other readers sleep instead of lengthening the run queue
	}
}

// pacedConn is a client connection whose reads pass a turnstile.
type pacedConn struct {
	net.Conn
	turnstile *turnstile
}

func (c pacedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.turnstile.pass()
	return n, err
}
