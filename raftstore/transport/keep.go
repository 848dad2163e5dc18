package transport

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/internal/backoff"
	"braid/raftstore/route"
)

// connection is an outgoing stream that has passed the handshake.
type connection struct {
	routedStream
	ctx    context.Context
	stream grpc.ClientStream
	close  func()
	// arrival is nil except for a stream of requests.
	arrival *arrival
}

// connect opens a link directly, and other streams on the current route.
func (p *peer) connect(method string, attempt int) (*connection, error) {
	c, release := &connection{}, func() {}
	c.ctx, c.cancel = context.WithCancel(p.session())
	if method == methodCalls {
		c.arrival = &arrival{}
	}
	if method != methodLink {
		c.route = p.t.Route(p.id)
		release = p.follow(&c.routedStream)
	}
	// A peer that accepts the connection and says nothing must not hold the loop.
	patience := time.AfterFunc(p.t.cfg.connectTimeout()+5*p.t.cfg.DownAfter, c.cancel)
	s, free, err := p.open(c.ctx, method, c.route, attempt, c.arrival)
	patience.Stop()
	if err != nil {
		c.cancel()
		release()
		return nil, err
	}
	c.stream, c.close = heardStream{s, &c.silent}, func() { c.cancel(); release(); free() }
	p.routed.mu.Lock()
	defer p.routed.mu.Unlock()
	c.move = make(chan struct{}, 1)
	return c, nil
}

// replace waits until c should move, and ends it only once its successor is open. So a wrong suspicion, as on a
// lossy or slow network, interrupts nothing. It returns nil if c ends without a successor.
func (p *peer) replace(c *connection, method string) *connection {
	for attempt := 0; ; attempt++ {
		select {
		case <-c.ctx.Done():
			return nil
		case <-c.move:
		}
		next, err := p.connect(method, attempt)
		if err == nil && p.restartIsFutile(c, next) {
			p.awaitSlowReply(c)
		}
		silent := c.silent.Load()
		switch {
		case err != nil:
			p.t.log.Debug("failed to open another connection to a peer", zap.Stringer("store", p.id), zap.Error(err))
		case c.ctx.Err() != nil || silent || p.better(c.route, next.route):
			c.cancel()
			return next
		default:
			next.close()
		}
		select {
		case <-c.move: // signalled meanwhile; reroute repeats it if it still holds
		default:
		}
		if silent {
			c.moveAfter(p.t.cfg.BackoffMax)
		}
	}
}

// moveAfter waits before the next attempt to replace a connection, unless that is asked for sooner.
func (c *connection) moveAfter(pause time.Duration) {
	select {
	case <-c.ctx.Done():
	case <-c.move:
	case <-time.After(pause):
	}
	signal(c.move)
}

// heardStream ends its connection's silence with each message that arrives.
type heardStream struct {
	grpc.ClientStream
	silent *atomic.Bool
}

func (s heardStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if err == nil {
		s.silent.Store(false)
	}
	return err
}

// newPeerDownAfters is how long a peer counts as new, in multiples of DownAfter. A member is added before it listens,
// and its links come up one by one, so failures and detours cause a warning only if they outlast that time.
const newPeerDownAfters = 10

// keep opens a stream again and again, with a pause after each failure, and lets use have it.
func (p *peer) keep(method string, retry <-chan struct{}, use func(*connection) error) {
	pauses := backoff.New(p.t.cfg.BackoffMin, p.t.cfg.BackoffMax)
	said, last := "", route.Direct // the failure and the route that were logged last
	newUntil := time.Now().Add(newPeerDownAfters * p.t.cfg.DownAfter)
	for attempt := 0; p.ctx.Err() == nil; attempt++ {
		began := time.Now()
		c, err := p.connect(method, attempt)
		for c != nil {
			said = p.say(method, said, nil, false)
			var logging sync.WaitGroup
			if method == methodFrames && c.route != last {
				logging.Go(func() {
					if p.routeIsNews(c, p.claim.absence.quietUntil(newUntil)) {
						last = c.route
						p.logRoute(last)
					}
				})
			}
			next := make(chan *connection, 1)
			go func(c *connection) { next <- p.replace(c, method) }(c)
			err = use(c)
			c.close()
			logging.Wait()
			c = <-next
		}
		if p.ctx.Err() != nil {
			return
		}
		said = p.say(method, said, err, time.Now().Before(p.claim.absence.quietUntil(newUntil)))
		if p.t.cfg.Metrics.Failed != nil && method != methodLink { // a peer on another route has no link
			p.t.cfg.Metrics.Failed(p.id)
		}
		if time.Since(began) > p.t.cfg.BackoffMax {
			pauses = backoff.New(p.t.cfg.BackoffMin, p.t.cfg.BackoffMax)
		}
		pause := pauses.Next()
		wait := time.NewTimer(pause/2 + rand.N(pause))
		select {
		case <-p.ctx.Done():
			wait.Stop()
			return
		case <-retry:
			wait.Stop()
		case <-wait.C:
		}
	}
}

// routeIsNews waits until a connection's route is worth logging, and returns false if the connection ends earlier. A
// detour from a peer's first moments is not, while the direct link works and the route has only to return to it.
func (p *peer) routeIsNews(c *connection, quietUntil time.Time) bool {
	early := c.route != route.Direct && time.Now().Before(quietUntil)
	for c.outlasts(quietUntil) {
		if !early || !p.t.Direct(p.id) {
			return true
		}
		quietUntil = time.Now().Add(p.t.cfg.DownAfter)
	}
	return false
}

// outlasts waits until a time, and returns false if the connection ends earlier.
func (c *connection) outlasts(t time.Time) bool {
	select {
	case <-c.ctx.Done():
		return !time.Now().Before(t)
	case <-time.After(time.Until(t)):
		return true
	}
}

// urls returns the peer's usable URLs. gRPC's errors have no scheme, which is a common thing to get wrong.
func (p *peer) urls() (urls []string) {
	for _, a := range *p.addrs.Load() {
		urls = append(urls, a.public)
	}
	return urls
}

func (p *peer) logRoute(r route.Route) {
	if r == route.Direct {
		p.t.log.Info("direct connection to a peer restored", zap.Stringer("store", p.id))
		return
	}
	p.t.log.Warn("no direct connection to a peer; using another route", zap.Stringer("store", p.id), zap.Stringer("route", r))
}

// say logs why there is no stream, once as long as the reason is the same, and returns the reason.
// Only the stream of frames speaks: the other fails with it. A refusal is an error of the
// configuration, everything else passes.
func (p *peer) say(method, said string, err error, quiet bool) string {
	what := ""
	if err != nil {
		what = status.Convert(err).Message()
	}
	if method != methodFrames {
		return what
	}
	refused := err != nil && status.Code(err) == codes.FailedPrecondition
	if f := p.t.cfg.Refused; f != nil {
		switch {
		case refused:
			f(p.id, errors.New(what))
		case err == nil, errors.Is(err, ErrOldRelease):
			f(p.id, err)
		}
	}
	expected := quiet && (status.Code(err) == codes.Unavailable || status.Code(err) == codes.Canceled)
	if expected {
		what = "expected: " + what // so that the same reason is logged again as a warning
	}
	if what == said {
		return what
	}
	switch {
	case err == nil:
		p.t.log.Info("connected to a peer", zap.Stringer("store", p.id), zap.Stringp("release", p.release.Load()))
	case refused:
		p.t.log.Error("peer refused this node", zap.Stringer("store", p.id), zap.String("reason", what))
	case errors.Is(err, ErrOldRelease):
		p.t.log.Error("refusing a peer that runs a release before 0.9; upgrade it to 0.9 first", zap.Stringer("store", p.id))
	case errors.Is(err, ErrWrongPeer):
		p.t.log.Error("peer URL leads to another node; retrying until DNS or the URL is corrected", zap.Stringer("store", p.id), zap.Error(err))
	case expected:
		p.t.log.Info("waiting for a peer", zap.Stringer("store", p.id), zap.Strings("urls", p.urls()), zap.Error(err))
	default:
		p.t.log.Warn("peer is unreachable", zap.Stringer("store", p.id), zap.Strings("urls", p.urls()), zap.Error(err))
	}
	return what
}
