package transport

import (
	"context"
	"errors"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/internal/cursor"
	"braid/internal/raftid"
	"braid/raftstore/route"
)

// A link is a direct connection that carries only small frames: probes, requests to dial back, and Raft's
// heartbeats, votes and leadership transfers. Data never queues ahead of them, so a narrow network does not look
// like a failure. The dialer sends a probe every ping interval, and the acceptor responds with its own if asked.
const (
	kindProbe    Kind = 254 // a flags byte, then the uvarint ids of route.Table.Missing
	kindDialBack Kind = 255 // the uvarint token of a tunnel

	linkQueueBytes = 4 << 20
)

var errMalformedLink = errors.New("transport: malformed frame on a link")

// links is a peer's two links.
type links struct {
	outgoing *sendQueue

	mu       sync.Mutex
	incoming *sendQueue // of the newest incoming link, or nil
	open     int
	// renewOutgoing replaces the newest outgoing link, which has had no response or acknowledgement for silent polls.
	renewOutgoing func()
	silent        int
}

func (l *links) openedOutgoing(renew func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.renewOutgoing, l.silent = renew, 0
}

// confirmOutgoing restarts the count of renewIfSilent.
func (l *links) confirmOutgoing() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.silent = 0
}

// renewIfSilent counts a poll, and replaces an outgoing link that has not been confirmed for so many.
func (l *links) renewIfSilent(polls int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.silent++
	if l.silent >= polls && l.renewOutgoing != nil {
		l.renewOutgoing()
	}
}

// confirmed reports whether the outgoing link itself works. Responses on other connections keep its route in use.
func (l *links) confirmed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.silent < route.SuspectTicks
}

func (l *links) anyOpen() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.open > 0
}

// SendHeartbeats is SendRaft for heartbeats, votes and leadership transfers, which may overtake other batches.
func (t *Transport) SendHeartbeats(to raftid.StoreID, batch ...[]byte) bool {
	p := t.peer(to)
	if p == nil {
		return t.Send(to, KindRaftUrgent, batch...)
	}
	p.use()
	// A suspect link may be only slow, so it still gets a copy.
	queued := p.links.outgoing.push(frame{KindRaftUrgent, batch})
	return queued && p.direct.Load() || t.Send(to, KindRaftUrgent, batch...) || queued
}

// ReportDiskFull makes probes carry the result of full, which must not block. It must be called before Start.
func (t *Transport) ReportDiskFull(full func() bool) { t.diskFull = full }

// PeerDiskFull reports whether the last probe of some live peer said that its disk is full.
func (t *Transport) PeerDiskFull() bool {
	for _, p := range *t.peers.Load() {
		if p.diskFull.Load() && p.alive.Load() {
			return true
		}
	}
	return false
}

// keepLink maintains the outgoing link.
func (p *peer) keepLink() {
	p.keep(methodLink, p.retryLink, func(c *connection) error {
		p.links.openedOutgoing(c.renew)
		p.path.openedLink()
		p.links.outgoing.setUp(true)
		defer p.links.outgoing.setUp(false)
		defer p.t.routes.broken(p.id, route.Outgoing)
		send := func() error { return p.sendProbes(c.ctx, c.stream) }
		return p.runLink(c.cancel, c.stream, send, p.takeResponse)
	})
}

func (t *Transport) serveLink(p *peer, s grpc.ServerStream) error {
	q := newSendQueue(linkQueueBytes)
	q.setUp(true)
	p.links.mu.Lock()
	p.links.incoming = q
	p.links.mu.Unlock()
	ctx, cancel := context.WithCancel(s.Context())
	send := func() error { return p.sendResponses(ctx, s, q) }
	pad := &padder{peer: p}
	err := p.runLink(cancel, s, send, func(flags byte, missing []raftid.StoreID) { p.takeProbe(q, pad, flags, missing) })
	p.links.mu.Lock()
	defer p.links.mu.Unlock()
	if p.links.incoming == q {
		p.links.incoming = nil
		t.routes.broken(p.id, route.Incoming)
	}
	if errors.Is(err, errMalformedLink) {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	return err
}

// sendResponses sends an incoming link's frames.
func (p *peer) sendResponses(ctx context.Context, s messageStream, q *sendQueue) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-q.some:
		}
		if err := p.sendQueued(s, StreamLink, q); err != nil {
			return err
		}
	}
}

type probeHandler func(flags byte, missing []raftid.StoreID)

// runLink runs send, which cancel must end, and receives the peer's frames until the stream ends.
func (p *peer) runLink(cancel context.CancelFunc, s messageStream, send func() error, probed probeHandler) error {
	p.links.mu.Lock()
	p.links.open++
	p.links.mu.Unlock()
	defer func() {
		p.links.mu.Lock()
		p.links.open--
		p.links.mu.Unlock()
		p.suspect()
	}()
	sent := make(chan error, 1)
	go func() { sent <- send() }()
	err := p.receiveLink(s, probed)
	cancel()
	return errors.Join(err, <-sent)
}

func (p *peer) receiveLink(s messageStream, probed probeHandler) error {
	return receiveEach(s, func(message cursor.Pieces) error {
		p.heard()
		p.receivedFrames(message.Len())
		var malformed error
		err := eachFrame(message, func(kind Kind, payload cursor.Pieces) {
			switch kind {
			case kindProbe:
				malformed = errors.Join(malformed, p.receiveProbe(payload.View(), probed))
			case kindClaim:
				malformed = errors.Join(malformed, p.receiveClaim(payload.View()))
			case kindDialBack:
				malformed = errors.Join(malformed, p.dialBack(payload.View()))
			default:
				p.deliver(kind, payload)
			}
		})
		return errors.Join(err, malformed)
	})
}

func (p *peer) receiveProbe(payload []byte, probed probeHandler) error {
	flags, missing, err := decodeProbe(payload)
	if err != nil {
		return err
	}
	p.diskFull.Store(flags&probeDiskFull != 0)
	p.takeFlags(flags)
	p.t.routes.setPeerBusy(p.id, flags&probeBusy != 0)
	probed(flags, missing)
	return nil
}
