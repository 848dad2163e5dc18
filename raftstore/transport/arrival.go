package transport

import (
	"context"
	"net"
	"sync/atomic"

	"google.golang.org/grpc/credentials"

	"braid/raftstore/raftid"
)

// gRPC delivers only whole messages, and a large reply takes many seconds on a narrow link. It also delays the probes
// on that link, so the route seems to have failed. Moving the stream to another route, or asking another peer, would
// start the reply again and fill one more link. So a store counts the bytes of the unfinished message. They say nothing
// about the peer's health, since its kernel may be sending what it has buffered.

const (
	// growthBytesMin is less than a TCP segment, and more than gRPC's own frames add between two looks.
	growthBytesMin = 512
	// stallDownAfters is how long a message may stop growing, in multiples of DownAfter. It covers a few retransmissions.
	stallDownAfters = 3
)

// arrival follows the unfinished message on the connections for calls to one peer.
type arrival struct {
	bytes atomic.Uint64 // since the last whole message
	seen  atomic.Uint64 // bytes at the last look, or zero if a message has ended since
	looks atomic.Int64  // for which the last growth still counts
}

func (a *arrival) finished() {
	a.bytes.Store(0)
	a.seen.Store(0)
}

// look reports whether a message that had begun at the last look has grown. Once that message has ended, the growth
// counts for only downAfter more looks, which covers the start of the next one.
func (a *arrival) look(downAfter int64) (grown bool) {
	bytes := a.bytes.Load()
	seen := a.seen.Swap(bytes)
	begun := seen >= growthBytesMin
	grown = begun && bytes >= seen+growthBytesMin
	left := max(a.looks.Load()-1, 0)
	switch {
	case grown:
		left = stallDownAfters * downAfter
	case !begun:
		left = min(left, downAfter)
	}
	a.looks.Store(left)
	return grown
}

func (a *arrival) active() bool { return a.looks.Load() > 0 }

// lookAtArrival is called at each look of watch.
func (p *peer) lookAtArrival() {
	grown := p.arrival.look(int64(p.t.looksMax))
	// The peer's gRPC server closes a connection on which it reads nothing, because its ping waits behind the reply.
	if seq := p.sequence.Load(); grown && seq != nil {
		seq.acknowledgeNow()
	}
}

// Receiving reports whether a large reply of a store is arriving slowly, or has just done so.
func (t *Transport) Receiving(from raftid.StoreID) bool {
	p := t.peer(from)
	return p != nil && p.arrival.active()
}

// countingCredentials count what a connection reads. A dialer cannot do that, because gRPC sets its TCP options only
// on a plain *net.TCPConn.
type countingCredentials struct {
	credentials.TransportCredentials
	bytes *atomic.Uint64
}

func (c countingCredentials) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return c.TransportCredentials.ClientHandshake(ctx, authority, countingConn{conn, c.bytes})
}

func (c countingCredentials) Clone() credentials.TransportCredentials {
	return countingCredentials{c.TransportCredentials.Clone(), c.bytes}
}

type countingConn struct {
	net.Conn
	bytes *atomic.Uint64
}

func (c countingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.bytes.Add(uint64(n))
	return n, err
}
