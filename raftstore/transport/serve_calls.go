package transport

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"braid/internal/cursor"
	"braid/internal/scratch"
)

// callServer is one incoming sequence of requests: those that are being handled and the replies
// that wait to be sent.
type callServer struct {
	t      *Transport
	p      *peer
	ctx    context.Context
	cancel context.CancelFunc
	some   chan struct{}
	seq    *sequence

	mu      sync.Mutex
	running map[uint64]context.CancelFunc
	replies []reply
	bytes   int

	dequeued  uint64 // replies so far
	callbacks []sentCallback
}

type reply struct {
	id      uint64
	state   byte
	payload []byte
}

// servedCalls holds the callServer that a peer may resume.
type servedCalls struct {
	mu     sync.Mutex
	server *callServer
}

func (p *peer) newCallServer(id uint64) *callServer {
	c := &callServer{t: p.t, p: p, some: make(chan struct{}, 1), running: make(map[uint64]context.CancelFunc)}
	c.seq = &sequence{id: id, some: c.some}
	c.ctx, c.cancel = context.WithCancel(context.WithValue(p.session(), callServerKey{}, c))
	context.AfterFunc(c.ctx, c.notifySent)
	return c
}

// attachCalls finds or starts the sequence that a stream belongs to.
func (p *peer) attachCalls(s grpc.ServerStream) (*callServer, *attachment, error) {
	var id, received, next uint64
	for _, n := range []*uint64{&id, &received, &next} {
		var err error
		if *n, err = receiveNumber(s); err != nil {
			return nil, nil, err
		}
	}
	if next == 0 {
		return nil, nil, status.Error(codes.InvalidArgument, "malformed request stream")
	}
	p.served.mu.Lock()
	defer p.served.mu.Unlock()
	c := p.served.server
	resumed := c != nil && c.seq.id == id && c.ctx.Err() == nil
	if !resumed {
		if c != nil {
			c.cancel()
		}
		c, received = p.newCallServer(next), 0
		p.served.server = c
	}
	a, count := c.seq.attach()
	if resumed {
		count++
	}
	err := a.resumeAt(received)
	if err == nil {
		err = sendNumber(s, count)
	}
	if err != nil {
		c.cancel()
	}
	return c, a, err
}

func (t *Transport) serveCalls(p *peer, s grpc.ServerStream) error {
	c, a, err := p.attachCalls(s)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(s.Context())
	sender := make(chan error, 1)
	go func() {
		sender <- a.send(ctx, s, func() mem.Buffer { b, _ := c.take(); return b }, func(bytes int) {
			p.sent(TrafficResponse, bytes)
			c.notifySent()
		})
	}()
	err = a.receive(s, c.receive)
	cancel()
	if errors.Is(err, errBadAck) || status.Code(err) == codes.InvalidArgument {
		c.cancel()
	} else {
		time.AfterFunc(t.cfg.resumeTimeout(), func() {
			p.served.mu.Lock()
			defer p.served.mu.Unlock()
			if !a.current() {
				return
			}
			c.cancel()
			if p.served.server == c {
				p.served.server = nil // frees the replies of a caller that may never return
			}
		})
	}
	return cmp.Or(err, <-sender)
}

func (c *callServer) receive(r cursor.Pieces) error {
	if c.ctx.Err() != nil {
		return errReplaced
	}
	c.p.received(r.Len())
	version := r.Byte()
	if version != callsVersion {
		r.Fail()
	}
	for r.Len() > 0 {
		switch kind, id := r.Byte(), r.Uvarint(); kind {
		case itemCall:
			method, ms, payload := Method(r.Byte()), r.Uvarint(), r.Part()
			switch {
			case r.Failed():
			case method != 0 && method == c.t.cfg.Borrows:
				lent := scratch.Get(payload.Len())
				c.handle(id, method, ms, payload.AppendTo((*lent)[:0]))
				scratch.Put(lent)
			default:
				c.handle(id, method, ms, payload.Copy())
			}
		case itemCancel:
			c.end(id)
		default:
			r.Fail()
		}
	}
	if r.Failed() {
		return status.Error(codes.InvalidArgument, "malformed request stream")
	}
	return nil
}

// handle starts one request, or refuses it when too many run.
func (c *callServer) handle(id uint64, method Method, ms uint64, payload []byte) {
	h := c.t.calls[method]
	if h == nil {
		c.reply(reply{id, replyRefused, []byte(unknownMethod(method).Error())})
		return
	}
	ctx, cancel := c.context(ms)
	c.mu.Lock()
	full := len(c.running) >= c.t.cfg.Calls
	if !full {
		c.running[id] = cancel
	}
	c.mu.Unlock()
	if full {
		cancel()
		c.reply(reply{id, replyRefused, []byte("too many requests of one store at once")})
		return
	}
	h(ctx, c.p.id, payload, func(b []byte, err error) {
		if !c.end(id) {
			return // answered, cancelled or lost already
		}
		switch {
		case err != nil:
			c.reply(reply{id, replyError, []byte(err.Error())})
		case len(b)+itemOverhead >= maxMessageBytes:
			c.reply(reply{id, replyError, []byte(ErrTooLarge.Error())})
		default:
			c.reply(reply{id, replyOK, b})
		}
	})
}

// context makes a request's context; ms is the caller's deadline from now, 0 for none.
func (c *callServer) context(ms uint64) (context.Context, context.CancelFunc) {
	if ms == 0 {
		return context.WithCancel(c.ctx)
	}
	return context.WithTimeout(c.ctx, time.Duration(min(ms, 1<<40))*time.Millisecond)
}

// end frees a request; false when that was done before.
func (c *callServer) end(id uint64) bool {
	c.mu.Lock()
	cancel, ok := c.running[id]
	delete(c.running, id)
	c.mu.Unlock()
	if ok {
		cancel()
	}
	return ok
}

// reply queues a reply. When the caller does not read and its replies pile up beyond CallBytes,
// what it gets is a short error.
func (c *callServer) reply(r reply) {
	c.mu.Lock()
	if c.bytes+len(r.payload) > c.t.cfg.CallBytes && c.bytes > 0 && r.state == replyOK {
		r.state, r.payload = replyError, []byte(ErrOverloaded.Error())
	}
	c.bytes += len(r.payload) + itemOverhead
	c.replies = append(c.replies, r)
	c.mu.Unlock()
	signal(c.some)
}

func (c *callServer) take() (mem.Buffer, int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	size, n := 1, 0
	for n < len(c.replies) && (n == 0 || size+len(c.replies[n].payload) <= batchBytes) {
		size += len(c.replies[n].payload) + itemOverhead
		n++
	}
	if n == 0 {
		return nil, 0
	}
	pool := mem.DefaultBufferPool()
	buf := pool.Get(size)
	b := append((*buf)[:0], callsVersion)
	for i, r := range c.replies[:n] {
		b = binary.AppendUvarint(append(b, itemReply), r.id)
		b = append(b, r.state)
		b = binary.AppendUvarint(b, uint64(len(r.payload)))
		b = append(b, r.payload...)
		c.bytes -= len(r.payload) + itemOverhead
		c.replies[i] = reply{}
	}
	c.dequeued += uint64(n)
	if c.replies = c.replies[n:]; len(c.replies) > 0 {
		signal(c.some)
	} else {
		c.replies = nil
	}
	*buf = b
	return mem.NewBuffer(buf, pool), len(b)
}
