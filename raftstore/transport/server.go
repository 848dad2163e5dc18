package transport

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	"braid/internal/cursor"
)

const (
	serviceName     = "braid.peer.v1.Peer"
	methodFrames    = "/" + serviceName + "/Frames"
	methodCalls     = "/" + serviceName + "/Calls"
	methodSnapshot  = "/" + serviceName + "/Snapshot"
	methodLink      = "/" + serviceName + "/Link"
	methodTunnel    = "/" + serviceName + "/Tunnel"
	methodIntroduce = "/" + serviceName + "/Introduce"
)

// ServerOptions are what a gRPC server needs to carry a transport: message sizes and windows
// fit for frames, and probes that end the streams of a host that vanished.
func ServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.MaxRecvMsgSize(maxMessageBytes), grpc.MaxSendMsgSize(maxMessageBytes),
		grpc.InitialWindowSize(streamWindowBytes), grpc.InitialConnWindowSize(connWindowBytes),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 10 * time.Second, Timeout: 10 * time.Second}),
	}
}

// peerServer is what gRPC checks a service against.
type peerServer interface{ enter() bool }

// Register adds the transport's service to a server made with ServerOptions.
func (t *Transport) Register(s grpc.ServiceRegistrar) {
	stream := func(name string, f func(p *peer, s grpc.ServerStream) error) grpc.StreamDesc {
		return grpc.StreamDesc{StreamName: name, ServerStreams: true, ClientStreams: true, Handler: func(_ any, s grpc.ServerStream) error {
			return t.accept(s, f)
		}}
	}
	s.RegisterService(&grpc.ServiceDesc{
		ServiceName: serviceName,
		HandlerType: (*peerServer)(nil),
		Streams: []grpc.StreamDesc{
			stream("Frames", t.serveFrames), stream("Calls", t.serveCalls), stream("Snapshot", t.serveSnapshot),
			stream("Link", t.serveLink), stream("Tunnel", t.serveTunnel),
			introductions(t.respond),
		},
	}, t)
}

// accept shakes hands and lets f have the stream until it ends or the transport closes. RecvMsg
// cannot be interrupted but by returning, so f runs beside it.
func (t *Transport) accept(s grpc.ServerStream, f func(*peer, grpc.ServerStream) error) error {
	if !t.enter() {
		return status.Error(codes.Unavailable, "the node is starting or stopping")
	}
	done := make(chan error, 1)
	disconnected := make(chan struct{})
	go func() {
		defer t.leave()
		done <- func() error {
			var b []byte
			if err := s.RecvMsg(&b); err != nil {
				return err
			}
			h, err := decodeHello(b)
			if err != nil {
				return err
			}
			p, session, err := t.greet(h, introduced(s.Context()))
			if err != nil {
				return err
			}
			defer context.AfterFunc(session, func() { close(disconnected) })()
			if err := s.SetHeader(t.replyHeader()); err != nil {
				return err
			}
			if err := s.SendMsg(t.hello(p.id)); err != nil {
				return err
			}
			if err := p.awaitRelease(s.Context(), h.incarnation); err != nil {
				return err
			}
			return f(p, s)
		}()
	}()
	select {
	case err := <-done:
		return err
	case <-disconnected:
		return status.Error(codes.Unavailable, "the peer closed the connection")
	case <-t.ctx.Done():
		// Returning ends the stream and with it the goroutine's RecvMsg; Close waits for it.
		return status.Error(codes.Unavailable, "the node is stopping")
	}
}

// serveFrames hands frames to their receivers, in order, and answers pings.
func (t *Transport) serveFrames(p *peer, s grpc.ServerStream) error {
	p.joined()
	defer p.lost()
	pad := padder{peer: p}
	return receiveEach(s, func(message cursor.Pieces) error {
		p.heard()
		p.receivedFrames(message.Len())
		var pong []byte
		err := eachFrame(message, func(kind Kind, payload cursor.Pieces) {
			if kind == kindPing {
				pong = encodePong(payload.View())
			} else {
				p.deliver(kind, payload)
			}
		})
		if err != nil {
			t.receiveFailed(p.id)
			return status.Error(codes.InvalidArgument, err.Error())
		}
		if pong == nil || !p.shouldPong() {
			return nil
		}
		t.countMessage(TrafficPing)
		return s.SendMsg(pad.extend(pong))
	})
}

// deliver passes a frame to its handler. Raft messages from a store that counts as down are dropped: they would
// keep it the leader although no response reaches it.
func (p *peer) deliver(kind Kind, payload cursor.Pieces) {
	if kind == kindPadding {
		p.padding.receive(payload.View())
		return
	}
	if kind.raft() && !p.alive.Load() {
		p.t.receiveFailed(p.id)
		return
	}
	if h := p.t.frames[kind]; h != nil {
		h(p.id, payload)
	}
}

var errUnknownStore = errors.New("unknown store")

func unknownMethod(m Method) error { return fmt.Errorf("transport: nobody handles method %d", m) }
