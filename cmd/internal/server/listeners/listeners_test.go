package listeners

import (
	"context"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"testing"

	"go.uber.org/zap"
)

func TestLimitsLeaveFilesForStorage(t *testing.T) {
	for _, files := range []int{256, 1024, 4096, 131072, 1 << 30} {
		engine := min(files/4, 1<<15)
		ls, err := NewLimits(files, engine, zap.NewNop())
		if err != nil {
			t.Fatal(err)
		}
		clients := cap(ls.Clients.slots)
		if left := files - engine - clients - cap(ls.Peers.slots) - cap(ls.Metrics.slots); left < 64 || clients < files/4 {
			t.Errorf("%d files: %d for clients, %d left", files, clients, left)
		}
	}
	if _, err := NewLimits(128, 74, zap.NewNop()); err == nil {
		t.Error("a limit that leaves nothing for clients was accepted")
	}
}

func TestLimitIsSharedAndReleasedOnce(t *testing.T) {
	limit, accepted := newLimit("client", 1, zap.NewNop()), make(chan net.Conn, 8)
	var addrs [2]string
	for i := range addrs {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		addrs[i], l = l.Addr().String(), limit.Apply(l)
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				accepted <- c
			}
		}()
	}
	dial := func(addr string) net.Conn {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	for round := range 2 {
		dial(addrs[round])
		held := <-accepted
		if _, err := dial(addrs[1-round]).Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("a connection beyond the limit: %v", err)
		}
		held.Close()
		held.Close()
	}
	if got := limit.refused.Load(); got != 2 || len(limit.slots) != 0 {
		t.Errorf("%d refused, %d open", got, len(limit.slots))
	}
}

type fakeDNS map[string][]string

func (d fakeDNS) LookupAddr(ctx context.Context, addr string) ([]string, error) {
	return d.LookupHost(ctx, addr)
}

func (d fakeDNS) LookupHost(_ context.Context, host string) ([]string, error) {
	if d[host] == nil {
		return nil, errors.New("no such host")
	}
	return d[host], nil
}

func TestCheckOrigin(t *testing.T) {
	dns := fakeDNS{"192.0.2.1": {"a.peers.test."}, "forward.test": {"192.0.2.1"}, "other.test": {"192.0.2.2"}}
	for _, tc := range []struct {
		ip, name string
		ok       bool
	}{
		{"", "", true}, {"192.0.2.1", "", true}, {"192.0.2.2", "", false}, {"192.0.2.1", "other.test", true},
		{"192.0.2.2", "forward.test", true}, {"", "a.peers.test", true}, {"", "*.peers.test", true},
		{"", "*.eers.test", false}, {"", "other.test", false}, {"", "unknown.test", false},
	} {
		cert := &x509.Certificate{}
		if tc.ip != "" {
			cert.IPAddresses = []net.IP{net.ParseIP(tc.ip)}
		}
		if tc.name != "" {
			cert.DNSNames = []string{tc.name}
		}
		if err := checkOrigin(t.Context(), dns, cert, "192.0.2.1:2380"); (err == nil) != tc.ok {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}
