package transport

import (
	"errors"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	"braid/internal/cursor"
	"braid/raftstore/route"
)

// resumeTimeout is how long both ends keep a sequence without a stream.
func (c *Config) resumeTimeout() time.Duration { return 2 * c.DownAfter }

// receiveReplies also takes a response as evidence for the link, if it shows that new requests have arrived.
func (p *peer) receiveReplies(c *connection, a *attachment) error {
	delivered := a.delivered()
	return a.receive(c.stream, func(message cursor.Pieces) error {
		c.arrival.finished()
		before := delivered
		delivered = a.delivered()
		if delivered > before && c.route == route.Direct {
			p.answered()
		}
		return p.takeReplies(message.Copy())
	})
}

// sendCalls keeps the stream of requests.
func (p *peer) sendCalls() {
	defer p.calls.setUp(false)
	abandon := time.AfterFunc(p.t.cfg.resumeTimeout(), p.calls.failIfSuspended)
	defer abandon.Stop()
	var seq *sequence
	p.keep(methodCalls, p.retryCalls, func(c *connection) error {
		ctx, cancel, s := c.ctx, c.cancel, c.stream
		session := p.session()
		unanswered := time.AfterFunc(p.t.cfg.connectTimeout(), cancel)
		a, err := p.resumeCalls(s, seq)
		unanswered.Stop()
		if err != nil {
			return err
		}
		seq = a.sequence
		c.arrival.finished() // the handshakes
		p.replies.Store(&replyStream{c.route, c.arrival, seq})
		defer p.replies.Store(nil)
		received := make(chan error, 1)
		go func() {
			received <- p.receiveReplies(c, a)
			cancel()
		}()
		p.calls.setUp(true)
		err = a.send(ctx, s, p.takeCalls, func(bytes int) {
			p.use()
			p.sent(TrafficRequest, bytes)
		})
		cancel()
		err = errors.Join(err, <-received)
		if session.Err() != nil || errors.Is(err, errBadAck) || errors.Is(err, errMalformedReply) {
			seq = nil
			p.calls.setUp(false)
		} else {
			p.calls.suspend()
			abandon.Reset(p.t.cfg.resumeTimeout())
		}
		return err
	})
}

// resumeCalls continues seq on a new stream. If seq is nil or the peer no longer has it, the open calls fail and a
// new sequence begins.
func (p *peer) resumeCalls(s grpc.ClientStream, seq *sequence) (*attachment, error) {
	var id, received uint64
	var old *attachment
	if seq != nil {
		old, received = seq.attach()
		id = seq.id
	}
	next := rand.Uint64() | 1
	if err := errors.Join(sendNumber(s, id), sendNumber(s, received), sendNumber(s, next)); err != nil {
		return nil, err
	}
	count, err := receiveNumber(s)
	if err != nil {
		return nil, err
	}
	if count > 0 {
		if old == nil {
			return nil, errBadAck
		}
		return old, old.resumeAt(count - 1)
	}
	p.calls.setUp(false)
	a, _ := (&sequence{id: next, some: p.calls.some}).attach()
	return a, nil
}

func (p *peer) takeCalls() mem.Buffer {
	b, _, lingered := p.calls.take()
	if lingered > 0 && p.t.cfg.Lingered != nil {
		p.t.cfg.Lingered(lingered)
	}
	return b
}

var errMalformedReply = errors.New("transport: malformed reply")

func (p *peer) takeReplies(b []byte) error {
	p.received(len(b))
	r := cursor.New(b)
	r.Version(callsVersion)
	for r.More() {
		kind, id := r.Byte(), r.Uvarint()
		state, payload := r.Byte(), r.Bytes()
		if kind != itemReply {
			r.Fail("item kind %d", kind)
		}
		if !r.Failed() {
			p.calls.answer(id, state, payload)
		}
	}
	if r.Failed() {
		return errMalformedReply
	}
	return nil
}
