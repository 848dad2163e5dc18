package auth_test

import (
	"errors"
	"net"
	"testing"

	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"braid/gateway/auth"
)

func TestOnlyTheServerCleansUpWithoutCredentials(t *testing.T) {
	stores, _ := nodes(t, 1)
	s := stores[0]
	enable(t, s)
	sent, _ := metadata.FromOutgoingContext(s.ForwardCleanup(login(t, s, "u", "pw")))
	received := metadata.NewIncomingContext(t.Context(), sent)

	forwarded := peer.NewContext(received, &peer.Peer{Addr: auth.ForwarderAddr{}})
	if _, err := put(forwarded, s, 0); err != nil || s.User(forwarded) != "u" {
		t.Errorf("the server's own call, for %q: %v", s.User(forwarded), err)
	}
	remote := peer.NewContext(received, &peer.Peer{Addr: &net.TCPAddr{}})
	if _, err := put(remote, s, 0); !errors.Is(err, etcdauth.ErrUserEmpty) || s.User(remote) != "" {
		t.Errorf("a client's call with the same metadata, for %q: %v", s.User(remote), err)
	}
}
