package generations

import (
	"io"
	"net"
	"sync/atomic"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

// peerName stands for a member's DNS name: each new connection goes to the target at that time, or fails without one.
type peerName struct{ target atomic.Pointer[string] }

func newPeerName(t *testing.T, addr, target string) *peerName {
	listener := tc.Value(net.Listen("tcp", addr))(t)
	t.Cleanup(func() { tc.Must(t, listener.Close()) })
	name := &peerName{}
	name.target.Store(&target)
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go name.forward(conn)
		}
	}()
	return name
}

// forward ends with either node's process. The dialer sees any failure as a closed connection.
func (n *peerName) forward(client net.Conn) {
	defer client.Close()
	target := n.target.Load()
	if target == nil {
		return
	}
	server, err := net.Dial("tcp", *target)
	if err != nil {
		return
	}
	go func() {
		defer server.Close()
		_, _ = io.Copy(server, client)
	}()
	_, _ = io.Copy(client, server)
}
