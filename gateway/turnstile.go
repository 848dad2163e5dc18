package gateway

import (
	"encoding/binary"
	"net"
	"runtime"
	"sync"
	"time"

	"golang.org/x/net/http2"
)

const (
	// A round is the requests, for each processor, that may start before the work that is ready gets a turn. It is
	// long while that turn takes less than turnMax, because each one costs a few context switches.
	roundMin, roundMax = 8, 64
	turnMax            = 10 * time.Millisecond
	// bytesPerRequest estimates the requests in a read, and a new connection costs as much as connectionRequests.
	bytesPerRequest, connectionRequests = 512, 4
	// handshakeRequests estimates a TLS handshake, at a millisecond of CPU, in small requests.
	handshakeRequests = 16
	// shortReadBytes hold one renewal on a new stream, and batchReadBytes about 160 on an open one.
	shortReadBytes, batchReadBytes = 48, 4 << 10
	// An HTTP/2 frame's header begins with three bytes of length and one of type (RFC 9113, section 4.1).
	frameHeaderBytes = 9
	// shortFrameBytes hold a renewal: gRPC's prefix of five bytes, a tag and a varint. Pings and window updates are shorter.
	shortFrameBytes = 5 + 1 + binary.MaxVarintLen64
)

// turnstile keeps a burst of requests in the sockets. Go's scheduler has no priorities: thousands of requests that
// arrive together would otherwise all run before the next heartbeat is read, and a busy node would seem to be dead.
type turnstile struct {
	mu                  sync.Mutex
	procs, round, taken int
}

func newTurnstile() *turnstile { return &turnstile{procs: runtime.GOMAXPROCS(0), round: roundMin} }

// pass returns at once on a node with an idle processor.
func (t *turnstile) pass(requests int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.taken += requests; t.taken < t.round*t.procs {
		return
	}
	began := time.Now()
	runtime.Gosched() // with the lock, so that other readers sleep instead of lengthening the run queue
	if t.taken, t.round = 0, min(t.round+1, roundMax); time.Since(began) > turnMax {
		t.round = max(t.round/2, roundMin)
	}
}

// pacedConn is a client connection whose reads pass a turnstile.
type pacedConn struct {
	net.Conn
	turnstile *turnstile
}

func (c pacedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if !skipsTurnstile(p[:n]) {
		c.turnstile.pass(1 + min(n/bytesPerRequest, roundMin))
	}
	return n, err
}

// skipsTurnstile reports whether a read is likely to hold only renewals, pings and window updates. Those start little
// work, and must not wait behind a burst. Its size alone cannot tell, because a client sends its due renewals together.
func skipsTurnstile(read []byte) bool {
	return len(read) <= shortReadBytes || len(read) <= batchReadBytes && onlyShortFrames(read)
}

// onlyShortFrames reports whether a read consists of short frames that open no stream. A read that begins within a
// frame may be misjudged, which affects only its pacing.
func onlyShortFrames(read []byte) bool {
	for len(read) >= frameHeaderBytes {
		length := int(binary.BigEndian.Uint32(read) >> 8)
		if length > shortFrameBytes || http2.FrameType(read[3]) == http2.FrameHeaders {
			return false
		}
		read = read[min(frameHeaderBytes+length, len(read)):]
	}
	return true
}
