package standby

import (
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// proxy is a stable address in front of one member at a time.
type proxy struct {
	addr    string
	running sync.WaitGroup

	mu     sync.Mutex
	target *proc.Node
	conns  []net.Conn
}

func startProxy(t *testing.T, target *proc.Node) *proxy {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	tc.Must(t, err)
	p := &proxy{addr: listener.Addr().String(), target: target}
	p.running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			p.forward(client)
		}
	})
	t.Cleanup(func() {
		listener.Close()
		p.switchTo(nil)
		p.running.Wait()
	})
	return p
}

func (p *proxy) url() string { return "http://" + p.addr }

func (p *proxy) forward(client net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.target == nil {
		client.Close()
		return
	}
	server, err := net.Dial("tcp", p.target.Endpoint())
	if err != nil {
		client.Close()
		return
	}
	p.conns = append(p.conns, client, server)
	for _, pair := range [][2]net.Conn{{client, server}, {server, client}} {
		p.running.Go(func() {
			_, _ = io.Copy(pair[0], pair[1]) // either side may hang up
			client.Close()
			server.Close()
		})
	}
}

// switchTo closes all connections, and sends new ones to target. With nil it closes those too.
func (p *proxy) switchTo(target *proc.Node) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, conn := range p.conns {
		conn.Close()
	}
	p.target, p.conns = target, nil
}

// awaitConnection waits until a client has connected since the last switch.
func (p *proxy) awaitConnection(t *testing.T) {
	t.Helper()
	tc.Must(t, proc.Poll(bounds.Context(t), 20*time.Millisecond, func() (bool, error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		return len(p.conns) > 0, nil
	}))
}
