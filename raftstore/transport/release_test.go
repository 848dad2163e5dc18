package transport

import (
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
			peers, listeners := map[raftid.StoreID][]string{}, map[raftid.StoreID]net.Listener{}
			for _, id := range []raftid.StoreID{1, 2} {
				l, err := net.Listen("tcp", "127.0.0.1:0")
				if err != nil {
					t.Fatal(err)
				}
				peers[id], listeners[id] = []string{"http://" + l.Addr().String()}, l
			}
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
