package transport

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"braid/internal/raftid"
)

// withoutKeys is a stream whose header lacks some keys, like that of an earlier release.
type withoutKeys struct {
	grpc.ServerStream
	keys []string
}

func (s withoutKeys) SetHeader(header metadata.MD) error {
	for _, key := range s.keys {
		header.Delete(key)
	}
	return s.ServerStream.SetHeader(header)
}

func TestPeersTellTheirRelease(t *testing.T) {
	for release, lacks := range map[string][]string{"0.10.0": nil, "0.9": {releaseKey}, "0.8": {releaseKey, compressedSnapshotsKey}} {
		t.Run(release, func(t *testing.T) {
			peers, listeners := listenForTwo(t)
			var refuses, isRefused atomic.Bool
			cfg := Config{Self: 1, ClusterID: 77, Release: "0.10.0", Peers: peers, PingInterval: 20 * time.Millisecond, BackoffMax: 50 * time.Millisecond}
			cfg.Refused = func(_ raftid.StoreID, reason error) { refuses.Store(errors.Is(reason, ErrOldRelease)) }
			n := start(t, cfg, listeners[1], func(tr *Transport) { serveEcho(0, tr) })
			cfg.Self = 2
			cfg.Refused = func(_ raftid.StoreID, reason error) {
				isRefused.Store(reason != nil && strings.Contains(reason.Error(), "upgrade it to 0.9 first"))
			}
			other := start(t, cfg, listeners[2], func(tr *Transport) { serveEcho(1, tr) },
				grpc.StreamInterceptor(func(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
					return handle(srv, withoutKeys{s, lacks})
				}))

			if release == "0.8" {
				eventually(t, "the refusal of the old peer", refuses.Load)
				eventually(t, "the refusal of the streams that it dials", isRefused.Load)
				eventually(t, "the old peer counts as down", func() bool { return !n.Alive(2) })
				return
			}
			eventually(t, "a connection to the peer", connected(n, other))
			eventually(t, "a connection from the peer", connected(other, n))
			if got := *n.peer(2).release.Load(); got != release {
				t.Errorf("the peer is taken for release %q", got)
			}
		})
	}
}

// incoming observes the streams that a store accepts.
type incoming struct {
	unnamed       bool // the dialer names no release, like 0.8 and 0.9
	greeted, read atomic.Bool
}

type incomingStream struct {
	grpc.ServerStream
	*incoming
	replied bool
}

func (in *incoming) intercept(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	return handle(srv, &incomingStream{ServerStream: s, incoming: in})
}

func (s *incomingStream) Context() context.Context {
	md, _ := metadata.FromIncomingContext(s.ServerStream.Context())
	if s.unnamed {
		md.Delete(releaseKey)
	}
	return metadata.NewIncomingContext(s.ServerStream.Context(), md)
}

// SetHeader precedes the reply to the handshake.
func (s *incomingStream) SetHeader(header metadata.MD) error {
	s.replied = true
	s.greeted.Store(true)
	return s.ServerStream.SetHeader(header)
}

func (s *incomingStream) RecvMsg(m any) error {
	if s.replied {
		s.read.Store(true)
	}
	return s.ServerStream.RecvMsg(m)
}

func TestStreamsWaitForTheDialersRelease(t *testing.T) {
	for name, test := range map[string]struct {
		lacks   []string      // in the dialer's headers
		replies bool          // whether it ever replies to a dial
		wait    time.Duration // an hour shows that something else ends it
		read    bool
	}{
		"0.8":                        {[]string{releaseKey, compressedSnapshotsKey}, true, time.Hour, false},
		"0.9":                        {[]string{releaseKey}, true, time.Hour, true},
		"0.9 that cannot be dialed":  {[]string{releaseKey}, false, 20 * time.Millisecond, true},
		"0.10 that cannot be dialed": {nil, false, time.Hour, true},
	} {
		t.Run(name, func(t *testing.T) {
			peers, listeners := listenForTwo(t)
			var refused atomic.Bool
			cfg := Config{Self: 1, ClusterID: 77, Release: "0.10.0", Peers: peers, PingInterval: test.wait, BackoffMax: 50 * time.Millisecond}
			cfg.Refused = func(_ raftid.StoreID, reason error) { refused.Store(errors.Is(reason, ErrOldRelease)) }
			in := &incoming{unnamed: test.lacks != nil}
			acceptor := start(t, cfg, listeners[1], func(*Transport) {}, grpc.StreamInterceptor(in.intercept))

			reply := make(chan struct{})
			cfg.Self, cfg.Refused = 2, nil
			start(t, cfg, listeners[2], func(*Transport) {},
				grpc.StreamInterceptor(func(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
					select {
					case <-reply:
						return handle(srv, withoutKeys{s, test.lacks})
					case <-s.Context().Done():
						return s.Context().Err()
					}
				}))

			eventually(t, "the dialer's handshake", in.greeted.Load)
			if test.replies {
				close(reply)
			}
			if test.read {
				eventually(t, "the reading of a stream", in.read.Load)
				return
			}
			eventually(t, "the refusal of the old peer", refused.Load)
			acceptor.stop()
			if in.read.Load() {
				t.Error("a stream of the old release was read")
			}
		})
	}
}

func listenForTwo(t *testing.T) (map[raftid.StoreID][]string, map[raftid.StoreID]net.Listener) {
	peers, listeners := map[raftid.StoreID][]string{}, map[raftid.StoreID]net.Listener{}
	for _, id := range []raftid.StoreID{1, 2} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		peers[id], listeners[id] = []string{"http://" + l.Addr().String()}, l
	}
	return peers, listeners
}
