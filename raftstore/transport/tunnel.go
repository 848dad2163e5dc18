package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	"braid/internal/raftid"
	"braid/raftstore/route"
)

// A tunnel carries one connection to a peer that cannot be dialed. Inside it, the usual handshake and streams run
// end to end. It consists of one hop, or of two that a relay joins. Each hop is a stream on a connection of its own,
// so it has the TLS settings and the admission checks of any other.
//
// A hop's dialer first sends a uvarint token: 0 if it wants the tunnel itself, else that of the kindDialBack frame
// that asked it to dial. The store that wants the tunnel then sends the target's uvarint id. Bytes follow.

const tunnelChunkBytes = 32 << 10

var errNoLink = errors.New("transport: the peer has no link to this store")

// messageStream is either end of a gRPC stream.
type messageStream interface {
	SendMsg(m any) error
	RecvMsg(m any) error
}

// hop is one end of a tunnel's stream. close interrupts its calls, and may be called repeatedly.
type hop struct {
	messageStream
	close func()
}

// dialBacks are the hops that a peer was asked to dial.
type dialBacks struct {
	mu      sync.Mutex
	last    uint64
	waiting map[uint64]chan<- hop
}

func (d *dialBacks) add(c chan<- hop) (token uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.last++
	d.waiting[d.last] = c
	return d.last
}

func (d *dialBacks) take(token uint64) chan<- hop {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.waiting[token]
	delete(d.waiting, token)
	return c
}

func sendNumber(s messageStream, n uint64) error { return s.SendMsg(binary.AppendUvarint(nil, n)) }

func receiveNumber(s messageStream) (uint64, error) {
	var b []byte
	if err := s.RecvMsg(&b); err != nil {
		return 0, err
	}
	n, size := binary.Uvarint(b)
	if size <= 0 || size != len(b) {
		return 0, errors.New("transport: malformed tunnel header")
	}
	return n, nil
}

// dialTunnel returns a connection to p on a route other than the direct one. ctx bounds only the set-up.
func (p *peer) dialTunnel(ctx context.Context, r route.Route) (net.Conn, error) {
	first := p
	if r.Via != 0 {
		if first = p.t.peer(r.Via); first == nil {
			return nil, fmt.Errorf("%w %s", errUnknownStore, r.Via)
		}
	}
	h, err := first.openHop(ctx, p.id)
	if err != nil {
		return nil, fmt.Errorf("route %s: %w", r, err)
	}
	local, remote := net.Pipe()
	if !p.t.spawn(func() { p.t.tunnelEnded(splice(h, pipeHop(remote))) }) {
		h.close()
		return nil, ErrUnavailable
	}
	return local, nil
}

// openHop asks p for a tunnel to target, which may be p itself.
func (p *peer) openHop(ctx context.Context, target raftid.StoreID) (h hop, err error) {
	for {
		r := p.t.routes.hop(p.id)
		attempt, cancel := context.WithCancel(ctx)
		var watcher sync.WaitGroup
		watcher.Go(func() { p.awaitOtherHop(attempt, r); cancel() })
		h, err = p.connectHop(attempt, r)
		outdated := attempt.Err() != nil && ctx.Err() == nil
		cancel()
		watcher.Wait()
		if err == nil || !outdated {
			break
		}
	}
	if err != nil {
		return hop{}, err
	}
	if err := sendNumber(h, uint64(target)); err != nil {
		h.close()
		return hop{}, err
	}
	return h, nil
}

// connectHop also asks the peer to dial if dialing it fails. A firewall may refuse new connections while the open link
// goes on working, and the route then never changes.
func (p *peer) connectHop(ctx context.Context, r route.Route) (hop, error) {
	if !r.Reverse {
		h, err := p.dialHop(ctx, 0)
		if err == nil || ctx.Err() != nil || !p.t.routes.works(p.id, route.Route{Reverse: true}) {
			return h, err
		}
	}
	return p.requestHop(ctx)
}

// awaitOtherHop returns when ctx ends or a better hop than r is known. A tunnel is often requested just after a
// failure, before this store has noticed that its own link has failed too.
func (p *peer) awaitOtherHop(ctx context.Context, r route.Route) {
	tick := time.NewTicker(p.t.cfg.PingInterval / looksPerPing)
	defer tick.Stop()
	for !p.better(r, p.t.routes.hop(p.id)) {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (p *peer) dialHop(ctx context.Context, token uint64) (hop, error) {
	life, cancel := context.WithCancel(p.session())
	defer context.AfterFunc(ctx, cancel)()
	s, free, err := p.openAny(life, methodTunnel, route.Direct)
	if err != nil {
		cancel()
		return hop{}, err
	}
	h := hop{s, sync.OnceFunc(func() { cancel(); free() })}
	if err := sendNumber(s, token); err != nil {
		h.close()
		return hop{}, err
	}
	return h, nil
}

// requestHop asks the peer to dial, over the link that it has opened.
func (p *peer) requestHop(ctx context.Context) (hop, error) {
	p.links.mu.Lock()
	q := p.links.incoming
	p.links.mu.Unlock()
	arrived := make(chan hop, 1)
	token := p.dialBacks.add(arrived)
	err := errNoLink
	asked := q != nil && q.push(newFrame(kindDialBack, binary.AppendUvarint(nil, token)))
	if asked {
		select {
		case h := <-arrived:
			return h, nil
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	if p.dialBacks.take(token) == nil {
		(<-arrived).close()
	}
	return hop{}, err
}

// dialBack opens the hop that the peer has asked for.
func (p *peer) dialBack(request []byte) error {
	token, size := binary.Uvarint(request)
	if size <= 0 || token == 0 {
		return errMalformedLink
	}
	p.t.spawn(func() {
		ctx, cancel := context.WithTimeout(p.ctx, p.t.cfg.connectTimeout())
		h, err := p.dialHop(ctx, token)
		cancel()
		if err == nil {
			err = p.t.serveHop(h)
		}
		p.t.tunnelEnded(err)
	})
	return nil
}

func (t *Transport) serveTunnel(p *peer, s grpc.ServerStream) error {
	token, err := receiveNumber(s)
	if err != nil {
		return err
	}
	// Only returning interrupts a server stream, so other goroutines use it.
	ctx, cancel := context.WithCancel(s.Context())
	defer cancel()
	h := hop{s, cancel}
	if token == 0 {
		if !t.spawn(func() { t.tunnelEnded(t.serveHop(h)) }) {
			return ErrUnavailable
		}
	} else if waiting := p.dialBacks.take(token); waiting != nil {
		waiting <- h
	} else {
		return errors.New("transport: the tunnel is no longer wanted")
	}
	<-ctx.Done()
	return nil
}

// serveHop connects a hop to the local server or to the next hop, until either closes.
func (t *Transport) serveHop(h hop) error {
	defer h.close()
	id, err := receiveNumber(h)
	if err != nil {
		return err
	}
	target := raftid.StoreID(id)
	if target == t.cfg.Self {
		local, remote := net.Pipe()
		select {
		case t.tunnels.conns <- local:
			return splice(h, pipeHop(remote))
		case <-t.ctx.Done():
			return nil
		}
	}
	p := t.peer(target)
	if p == nil {
		return fmt.Errorf("%w %s", errUnknownStore, target)
	}
	ctx, cancel := context.WithTimeout(p.ctx, t.cfg.connectTimeout())
	next, err := p.openHop(ctx, target)
	cancel()
	if err != nil {
		return err
	}
	return splice(t.relayed(h), t.relayed(next))
}

// tunnelEnded logs at debug level, because the stream inside the tunnel reports its own failure.
func (t *Transport) tunnelEnded(err error) { t.log.Debug("peer tunnel closed", zap.Error(err)) }

// splice copies messages both ways, and closes both hops at the first error, which it returns.
func splice(a, b hop) error {
	failed := make(chan error, 2)
	forward := func(to, from hop) {
		var err error
		for err == nil {
			var m []byte
			if err = from.RecvMsg(&m); err == nil {
				err = to.SendMsg(m)
			}
		}
		failed <- err
	}
	go forward(a, b)
	go forward(b, a)
	err := <-failed
	a.close()
	b.close()
	<-failed
	return err
}

// pipeStream presents one end of a net.Pipe as a stream of byte slices.
type pipeStream struct {
	conn net.Conn
	buf  []byte
}

func pipeHop(conn net.Conn) hop {
	return hop{&pipeStream{conn, make([]byte, tunnelChunkBytes)}, func() { _ = conn.Close() }} // closing a pipe cannot fail
}

func (s *pipeStream) SendMsg(m any) error {
	_, err := s.conn.Write(m.([]byte))
	return err
}

func (s *pipeStream) RecvMsg(m any) error {
	n, err := io.ReadAtLeast(s.conn, s.buf, 1)
	*m.(*[]byte) = append([]byte(nil), s.buf[:n]...)
	return err
}

// tunnelListener passes the tunnels that end at this store to a gRPC server.
type tunnelListener struct {
	conns  chan net.Conn
	closed <-chan struct{}
}

func (l tunnelListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (tunnelListener) Close() error   { return nil }
func (tunnelListener) Addr() net.Addr { return &net.UnixAddr{Net: "tunnel", Name: "tunnel"} }

func (t *Transport) serveTunnels() {
	server := grpc.NewServer(ServerOptions()...)
	t.Register(server)
	err := server.Serve(t.tunnels)
	server.Stop()
	if t.ctx.Err() == nil {
		t.log.Error("failed to serve peer tunnels", zap.Error(err))
	}
}

// spawn runs f in a goroutine that Close waits for, unless the transport is closed.
func (t *Transport) spawn(f func()) bool {
	if !t.enter() {
		return false
	}
	go func() {
		defer t.leave()
		f()
	}()
	return true
}
