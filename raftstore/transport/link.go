package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/raftstore/raftid"
	"braid/raftstore/raftwire"
	"braid/raftstore/route"
)

// A link is a direct connection that carries only small frames: probes, requests to dial back, and Raft's
// heartbeats, votes and leadership transfers. Data never queues ahead of them, so a narrow network does not look
// like a failure. The dialer sends a probe every ping interval, and the acceptor responds with its own.
//
// Releases before 0.3 refuse the stream as unimplemented. They are reached directly or not at all.
const (
	kindProbe    Kind = 254 // a flags byte, then the uvarint ids of route.Table.Missing
	kindDialBack Kind = 255 // the uvarint token of a tunnel

	probeStalled  = 1 << 0 // the sender cannot write; see Config.Stalled
	probeTwoWay   = 1 << 1 // the sender receives the other end's probes on this link
	probeDiskFull = 1 << 2 // see ReportDiskFull; older releases ignore it

	linkQueueBytes = 4 << 20
)

var errMalformedLink = errors.New("transport: malformed frame on a link")

// links is a peer's two links.
type links struct {
	outgoing *sendQueue

	mu       sync.Mutex
	incoming *sendQueue // of the newest incoming link, or nil
	open     int
	// endOutgoing cancels the newest outgoing link, which has had no probe for silent polls.
	endOutgoing context.CancelFunc
	silent      int
}

// probedOutgoing restarts the count of endIfSilent.
func (l *links) probedOutgoing(end context.CancelFunc) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.endOutgoing, l.silent = end, 0
}

// endIfSilent counts a poll, and ends an outgoing link that has had no probe for so many.
func (l *links) endIfSilent(polls int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.silent++
	if l.silent >= polls && l.endOutgoing != nil {
		l.endOutgoing()
	}
}

func (l *links) anyOpen() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.open > 0
}

// SendHeartbeats is SendRaft for heartbeats, votes and leadership transfers, which may overtake other batches.
func (t *Transport) SendHeartbeats(to raftid.StoreID, batch []byte) bool {
	p := t.peer(to)
	if p == nil {
		return t.Send(to, KindRaftUrgent, batch)
	}
	// A suspect link may be only slow, so it still gets a copy.
	queued := p.links.outgoing.push(frame{KindRaftUrgent, batch})
	return queued && p.direct.Load() || t.Send(to, KindRaftUrgent, batch) || queued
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

func (t *Transport) probe(twoWay bool) frame {
	var flags byte
	if twoWay {
		flags |= probeTwoWay
	}
	if t.cfg.Stalled != nil && t.cfg.Stalled() {
		flags |= probeStalled
	}
	if t.diskFull != nil && t.diskFull() {
		flags |= probeDiskFull
	}
	b := []byte{flags}
	for _, id := range t.routes.missing() {
		b = binary.AppendUvarint(b, uint64(id))
	}
	return frame{kindProbe, b}
}

func decodeProbe(b []byte) (flags byte, missing []raftid.StoreID, err error) {
	r := raftwire.NewReader(b)
	flags = r.Byte()
	for r.Len() > 0 && !r.Failed() {
		missing = append(missing, raftid.StoreID(r.Uvarint()))
	}
	if r.Failed() {
		return 0, nil, errMalformedLink
	}
	return flags, missing, nil
}

// keepLink maintains the outgoing link.
func (p *peer) keepLink() {
	p.keep(methodLink, p.retryLink, func(c *connection) error {
		ctx, cancel, s := c.ctx, c.cancel, c.stream
		p.links.probedOutgoing(cancel)
		q := p.links.outgoing
		q.setUp(true)
		defer q.setUp(false)
		defer p.t.routes.broken(p.id, route.Outgoing)
		var prober sync.WaitGroup
		defer prober.Wait()
		prober.Go(func() {
			tick := time.NewTicker(p.t.cfg.PingInterval)
			defer tick.Stop()
			for {
				q.push(p.t.probe(p.t.routes.works(p.id, route.Direct)))
				select {
				case <-ctx.Done():
					return
				case <-tick.C:
				}
			}
		})
		return p.runLink(ctx, cancel, s, q, route.Outgoing, func() { p.links.probedOutgoing(cancel) })
	})
}

func (t *Transport) serveLink(p *peer, s grpc.ServerStream) error {
	q := newSendQueue(linkQueueBytes)
	q.setUp(true)
	p.links.mu.Lock()
	p.links.incoming = q
	p.links.mu.Unlock()
	ctx, cancel := context.WithCancel(s.Context())
	err := p.runLink(ctx, cancel, s, q, route.Incoming, func() { q.push(t.probe(true)) })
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

// runLink sends q's frames and receives the peer's until the stream ends.
func (p *peer) runLink(ctx context.Context, cancel context.CancelFunc, s messageStream, q *sendQueue, d route.Direction, probed func()) error {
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
	go func() {
		var err error
		for err == nil && ctx.Err() == nil {
			select {
			case <-ctx.Done():
			case <-q.some:
				err = p.sendQueued(s, StreamLink, q)
			}
		}
		sent <- err
	}()
	err := p.receiveLink(s, d, probed)
	cancel()
	return errors.Join(err, <-sent)
}

func (p *peer) receiveLink(s messageStream, d route.Direction, probed func()) error {
	for {
		var b []byte
		if err := s.RecvMsg(&b); err != nil {
			return err
		}
		p.heard()
		p.t.received(p.id, len(b))
		var malformed error
		err := eachFrame(b, func(kind Kind, payload []byte) {
			switch kind {
			case kindProbe:
				malformed = errors.Join(malformed, p.takeProbe(d, payload))
				probed()
			case kindDialBack:
				malformed = errors.Join(malformed, p.dialBack(payload))
			default:
				p.deliver(kind, payload)
			}
		})
		if err = errors.Join(err, malformed); err != nil {
			return err
		}
	}
}

func (p *peer) takeProbe(d route.Direction, payload []byte) error {
	flags, missing, err := decodeProbe(payload)
	if err != nil {
		return err
	}
	p.diskFull.Store(flags&probeDiskFull != 0)
	if flags&probeTwoWay == 0 {
		return nil
	}
	p.t.routes.probed(p.id, d, missing)
	// Only a response proves that the peer receives now; the flag of an incoming probe is older.
	if d == route.Outgoing && flags&probeStalled == 0 {
		p.reached()
	}
	return nil
}
