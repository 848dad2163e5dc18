package transport

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"

	"braid/internal/raftid"
	"braid/raftstore/route"
)

// The stream window lets a message of frames travel without waiting for the receiver; the
// connection's is wider, so that one stream cannot fill it.
const (
	streamWindowBytes = 4 << 20
	connWindowBytes   = 8 << 20
)

// connectTimeout bounds one attempt to connect. A connection that nobody answers, as to a process that
// is just being started, must not keep a peer away for much longer than others would miss it.
func (c *Config) connectTimeout() time.Duration { return max(2*time.Second, 2*c.DownAfter) }

// stuckTimeout is how long the kernel keeps a connection whose data is not acknowledged.
func (c *Config) stuckTimeout() time.Duration { return c.connectTimeout() + c.DownAfter }

// silentStreamMax ends a stream of frames that is silent although the peer is alive. Its pings wait behind
// data, which takes long on a narrow link. With the pause between the pings of a steady link, it makes a minute.
const silentStreamMax = 55 * time.Second

// roundTripIntervals separate the round trips that are reported, in ping intervals. It is just under the pause between
// the pings of a steady link. Otherwise slow periods, in which pings are frequent, would dominate the histogram.
const roundTripIntervals = 16

// peer is another store: where it is, what is to be sent to it, and whether it lives.
type peer struct {
	t      *Transport
	id     raftid.StoreID
	addrs  atomic.Pointer[[]address] // empty if no URL is usable
	frames *sendQueue
	calls  *callQueue

	links     links
	routed    routedStreams
	dialBacks dialBacks
	served    servedCalls
	padding   paddingCauses
	direct    atomic.Bool // the direct route works
	diskFull  atomic.Bool // according to its last probe
	path      path
	claim     peerClaim
	replies   atomic.Pointer[replyStream] // nil while there is none

	ctx    context.Context // ends when the peer is removed or the transport closes
	remove context.CancelFunc
	// These cut short the pause before the next attempt to connect.
	retryLink, retryFrames, retryCalls chan struct{}
	// These bring the next probe or ping forward.
	probeNow, pingNow chan struct{}
	// greetedFresh is set when a handshake says that the peer has no history, until Recheck.
	greetedFresh atomic.Bool
	// release is that of the peer's last reply to a handshake, or nil.
	release atomic.Pointer[string]
	// oldIncarnation is the last process of the peer that was refused with ErrOldRelease, or zero.
	oldIncarnation atomic.Uint64
	pendingRelease pendingRelease

	alive   atomic.Bool
	revived atomic.Bool // the listeners of OnUp have yet to be told
	life    struct {
		sync.Mutex
		// silence and unanswered count looks of watch: since the peer was heard, and since it answered
		// a ping of ours; unanswered only once it has answered one. A look that is late counts once: a
		// process that was starved must not take that for the silence of others.
		silence, unanswered int
		answered            bool
		incarnation         uint64    // zero before the first handshake
		ponged              uint64    // the incarnation whose ping was last answered
		streams             int       // its open streams of frames
		since               time.Time // when this incarnation last became alive
		// session is the parent of all streams to and from the peer. disconnect replaces it.
		session    context.Context
		endSession context.CancelFunc
	}
}

func newPeer(t *Transport, id raftid.StoreID) *peer {
	p := &peer{
		t: t, id: id, frames: newSendQueue(t.cfg.QueueBytes), calls: newCallQueue(t.cfg.CallBytes),
		retryLink: make(chan struct{}, 1), retryFrames: make(chan struct{}, 1), retryCalls: make(chan struct{}, 1),
		probeNow: make(chan struct{}, 1), pingNow: make(chan struct{}, 1),
	}
	p.links.outgoing = newSendQueue(linkQueueBytes)
	p.routed.streams, p.dialBacks.waiting = map[*routedStream]struct{}{}, map[uint64]chan<- hop{}
	p.ctx, p.remove = context.WithCancel(t.ctx)
	p.life.session, p.life.endSession = context.WithCancel(p.ctx)
	return p
}

func (c *Config) dial(a address, arrival *arrival, extra ...grpc.DialOption) (*grpc.ClientConn, error) {
	creds := insecure.NewCredentials()
	if a.secure && c.Credentials != nil {
		creds = c.Credentials
	} else if a.secure {
		creds = credentials.NewTLS(c.TLS)
	}
	if arrival != nil {
		creds = countingCredentials{creds, &arrival.bytes}
	}
	opts := []grpc.DialOption{
		grpc.WithTransportCredentials(creds),
		grpc.WithDisableRetry(), // it would keep a copy of what is sent
		grpc.WithNoProxy(),
		// For its side effect: gRPC sets TCP_USER_TIMEOUT to Timeout, so the kernel closes a connection whose data is
		// not acknowledged. Unlike a ping, that tells a dead connection from a narrow one.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: time.Hour, Timeout: c.stuckTimeout()}),
		grpc.WithInitialWindowSize(streamWindowBytes), grpc.WithInitialConnWindowSize(connWindowBytes),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: c.BackoffMin, Multiplier: 1.6, Jitter: 0.2, MaxDelay: c.BackoffMax},
			MinConnectTimeout: c.connectTimeout(),
		}),
		grpc.WithDefaultCallOptions(grpc.CallContentSubtype(codecName),
			grpc.MaxCallRecvMsgSize(maxMessageBytes), grpc.MaxCallSendMsgSize(maxMessageBytes)),
	}
	if a.tcp != nil {
		opts = append(opts, grpc.WithContextDialer(a.dialTCP))
	}
	return grpc.NewClient(a.target, append(opts, extra...)...)
}

// dial counts in arrival what the connection reads, unless that is nil.
func (p *peer) dial(r route.Route, attempt int, arrival *arrival) (*grpc.ClientConn, address, error) {
	if r != route.Direct {
		a := address{target: "passthrough:///tunnel"}
		conn, err := p.t.cfg.dial(a, arrival, grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return p.dialTunnel(ctx, r) }))
		return conn, a, err
	}
	addrs := *p.addrs.Load()
	if len(addrs) == 0 {
		return nil, address{}, errors.New("transport: the peer has no usable URL")
	}
	a := addrs[attempt%len(addrs)]
	conn, err := p.t.cfg.dial(a, arrival)
	return conn, a, err
}

// openAny is open with each of the peer's addresses in turn.
func (p *peer) openAny(ctx context.Context, method string, r route.Route) (grpc.ClientStream, func(), error) {
	s, free, err := p.open(ctx, method, r, 0, nil)
	for attempt := 1; err != nil && r == route.Direct && attempt < len(*p.addrs.Load()) && ctx.Err() == nil; attempt++ {
		s, free, err = p.open(ctx, method, r, attempt, nil)
	}
	return s, free, err
}

// open opens a stream on a connection of its own. Cancel the context to end it; the returned function
// then frees the connection.
func (p *peer) open(ctx context.Context, method string, r route.Route, attempt int, arrival *arrival) (grpc.ClientStream, func(), error) {
	if p.t.cfg.Metrics.Dialed != nil {
		p.t.cfg.Metrics.Dialed(streamOfMethod[method])
	}
	p.padding.dialed.Add(1)
	conn, addr, err := p.dial(r, attempt, arrival)
	if err != nil {
		return nil, nil, err
	}
	free := func() {
		if err := conn.Close(); err != nil {
			p.t.log.Debug("failed to close a peer connection", zap.Stringer("store", p.id), zap.Error(err))
		}
	}
	s, err := p.handshake(ctx, conn, method)
	if err != nil {
		free()
		return nil, nil, err
	}
	addr.confirm(s)
	return s, free, nil
}

func (p *peer) handshake(ctx context.Context, conn *grpc.ClientConn, method string) (grpc.ClientStream, error) {
	ctx, err := p.introduce(ctx, conn)
	if err != nil {
		return nil, err
	}
	ctx = metadata.AppendToOutgoingContext(ctx, releaseKey, p.t.cfg.Release)
	s, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
	if err != nil {
		return nil, err
	}
	if err := s.SendMsg(p.t.hello(p.id)); err != nil {
		// The reason is in what the server sent.
		var b []byte
		if rerr := s.RecvMsg(&b); rerr != nil {
			err = rerr
		}
		return nil, err
	}
	var b []byte
	if err := s.RecvMsg(&b); err != nil {
		return nil, err
	}
	header, err := s.Header()
	if err != nil {
		return nil, err
	}
	if err := p.checkReply(b, header); err != nil {
		return nil, err
	}
	return s, nil
}

// sendFrames keeps the stream of frames.
func (p *peer) sendFrames() {
	p.keep(methodFrames, p.retryFrames, func(c *connection) error {
		// The peer answers each ping; silence means that the connection is dead, which a TCP
		// socket alone would notice after minutes.
		pings := &pingClock{origin: time.Now()}
		p.path.stream.Store(&openStream{pings, c.cancel})
		defer p.path.stream.Store(nil)
		defer p.path.doubt()
		var watchdog sync.WaitGroup
		defer watchdog.Wait()
		watchdog.Go(func() { p.renewIfSilent(c.ctx, pings.silence) })
		answers := make(chan error, 1)
		go func() {
			answers <- p.receivePongs(c, pings)
			c.cancel()
		}()
		p.frames.setUp(true)
		err := p.pump(c, pings)
		p.frames.setUp(false)
		c.cancel()
		return errors.Join(err, <-answers)
	})
}

func (p *peer) receivePongs(c *connection, pings *pingClock) error {
	var reported time.Time
	var backlog backlogMeter
	defer p.path.backlog.Store(0)
	for {
		var b []byte
		if err := c.stream.RecvMsg(&b); err != nil {
			return err
		}
		p.reached()
		if c.route == route.Direct {
			p.t.routes.responded(p.id)
		}
		took, ok := pings.answered(b)
		p.path.endDoubt()
		if ok {
			p.measured(took)
			p.path.backlog.Store(backlog.observe(pings.now(), took, p.path.framesSent.Load()))
		}
		if took > p.t.cfg.PingInterval/looksPerPing {
			p.t.routes.slow(p.id)
		}
		if ok && p.t.cfg.Metrics.RoundTrip != nil && time.Since(reported) > roundTripIntervals*p.t.cfg.PingInterval {
			reported = time.Now()
			p.t.cfg.Metrics.RoundTrip(p.id, took)
		}
	}
}

func (p *peer) pump(c *connection, pings *pingClock) error {
	tick := time.NewTicker(p.t.cfg.PingInterval)
	defer tick.Stop()
	pad := padder{peer: p}
	err := p.sendPing(c.stream, pad.extend(pings.next(0)))
	for err == nil {
		select {
		case <-c.ctx.Done():
			return nil
		case <-p.pingNow:
			err = p.sendPing(c.stream, pad.extend(pings.next(route.SuspectTicks*p.t.cfg.PingInterval/looksPerPing)))
		case <-tick.C:
			// Probes say nothing about a tunnel.
			due := c.route != route.Direct || p.t.routes.takePing(p.id) || p.path.takePing()
			if due {
				err = p.sendPing(c.stream, pad.extend(pings.next(0)))
			}
		case <-p.frames.some:
			p.use()
			gather()
			pings.beginSend()
			err = p.sendQueued(c.stream, StreamFrames, p.frames)
			pings.endSend()
		}
	}
	return err
}

func (p *peer) sendPing(s messageStream, ping []byte) error {
	p.t.countMessage(TrafficPing)
	return s.SendMsg(ping)
}

// sendQueued sends one message of frames, if there are any.
func (p *peer) sendQueued(s messageStream, stream Stream, q *sendQueue) error {
	message := q.take()
	if message == nil {
		return nil
	}
	p.sent(trafficOf(stream, message[0].ReadOnlyData()), message.Len())
	return s.SendMsg(message)
}

// renewIfSilent replaces the stream of frames when its pings go unanswered. The stream of requests has no pings, and
// is reopened with it: after a partition, TCP would retransmit on the old connection only much later.
func (p *peer) renewIfSilent(ctx context.Context, silence func() time.Duration) {
	tick := time.NewTicker(p.t.cfg.DownAfter)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		// If the peer was down meanwhile, a new link may have revived it, which says nothing about this connection.
		silent, limit := silence(), 2*p.t.cfg.DownAfter
		if p.t.ConnectedFor(p.id) > silent {
			limit = max(limit, silentStreamMax)
		}
		if silent > limit {
			p.reopenStreams()
		}
	}
}
