// Package transporttest has faults of the network between stores, for tests.
package transporttest

import (
	"net"
	"slices"
	"sync"
	"testing"
	"time"
)

// Proxy stands before a store's listener. While it is blocked, connections to the store stand and lose
// everything, in both directions, as behind a cut cable; those that the store itself has dialed do not
// go through it, so that the store is heard and cannot be reached. All methods may be called from any
// goroutine.
type Proxy struct {
	l    net.Listener
	done sync.WaitGroup

	held sync.RWMutex // locked while traffic is delayed

	mu      sync.Mutex
	conns   []net.Conn
	blocked bool
	mute    bool // only responses are lost
	closed  bool

	refusing bool
	refused  int
	bytesMax int // of one read, unless zero
	rate     int // of each connection's responses in bytes per second, unless zero

	forgotten map[net.Conn]bool
}

// NewProxy returns a proxy to an address, which ends with the test.
func NewProxy(t testing.TB, to string) *Proxy {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &Proxy{l: l, forgotten: map[net.Conn]bool{}}
	p.done.Go(func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			if p.refuses() {
				_ = in.Close() // nothing was sent
				continue
			}
			out, err := net.Dial("tcp", to)
			if err != nil {
				_ = in.Close() // the store is down
				continue
			}
			if !p.add(in, out) {
				return
			}
			p.done.Go(func() { p.copy(in, out, true) })
			p.done.Go(func() { p.copy(out, in, false) })
		}
	})
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Errorf("closing the proxy: %v", err)
		}
		p.mu.Lock()
		p.closed = true
		p.mu.Unlock()
		p.Unblock()
		p.done.Wait()
	})
	return p
}

// Addr is where to connect to instead of the store.
func (p *Proxy) Addr() string { return p.l.Addr().String() }

// Block begins to lose what comes.
func (p *Proxy) Block() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.blocked = true
}

// BlockResponses begins to lose what the store sends to those who dial it.
func (p *Proxy) BlockResponses() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mute = true
}

// Forget makes the open connections lose everything, even their end, as a firewall does that has lost its state.
// New connections work.
func (p *Proxy) Forget() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.conns {
		p.forgotten[c] = true
	}
}

// RefuseNew closes every connection from now on before it reaches the store. The open ones continue.
func (p *Proxy) RefuseNew() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refusing = true
}

// Refused counts the connections that RefuseNew has closed.
func (p *Proxy) Refused() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.refused
}

func (p *Proxy) refuses() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.refusing {
		p.refused++
	}
	return p.refusing
}

// StallAbove stops a direction of a connection for good once more than so many bytes arrive at once, as a path with a
// wrong MTU does. Zero lets new connections carry anything again.
func (p *Proxy) StallAbove(bytes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.bytesMax = bytes
}

// Narrow limits the bytes per second that the store sends on each connection.
func (p *Proxy) Narrow(rate int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rate = rate
}

// Hold delays all traffic until release is called. Nothing is lost.
func (p *Proxy) Hold() (release func()) {
	p.held.Lock()
	return p.held.Unlock
}

// Unblock ends a block, and the connections that may have lost something.
func (p *Proxy) Unblock() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.blocked, p.mute = false, false
	for _, c := range p.conns {
		_ = c.Close() // the other end may have been first
	}
	p.conns = nil
}

func (p *Proxy) add(conns ...net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		for _, c := range conns {
			_ = c.Close()
		}
		return false
	}
	p.conns = append(p.conns, conns...)
	return true
}

func (p *Proxy) copy(dst, src net.Conn, responses bool) {
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if !p.forgotten[src] {
			_, _ = dst.Close(), src.Close()
		}
	}()
	b, stalled := make([]byte, 64<<10), false
	for {
		n, err := src.Read(b)
		if err != nil {
			return
		}
		p.held.RLock()
		p.mu.Lock()
		stalled = stalled || p.bytesMax > 0 && n > p.bytesMax
		blocked := stalled || p.blocked || p.mute && responses || p.forgotten[src]
		rate := 0
		if responses {
			rate = p.rate
		}
		p.mu.Unlock()
		p.held.RUnlock()
		if blocked {
			continue
		}
		err = writeAt(rate, dst, b[:n])
		if err != nil {
			return
		}
	}
}

// writeAt writes at a rate in bytes per second, or at once if that is zero.
func writeAt(rate int, dst net.Conn, b []byte) error {
	if rate == 0 {
		_, err := dst.Write(b)
		return err
	}
	const packetBytes = 1400
	for packet := range slices.Chunk(b, packetBytes) {
		time.Sleep(time.Duration(len(packet)) * time.Second / time.Duration(rate))
		_, err := dst.Write(packet)
		if err != nil {
			return err
		}
	}
	return nil
}
