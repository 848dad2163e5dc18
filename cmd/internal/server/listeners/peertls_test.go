package listeners

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"braid/cmd/internal/base/trust"
)

func TestPeerTLS(t *testing.T) {
	for _, tc := range []struct {
		name, certified string
		skip, ok        bool
	}{
		{"own address", "127.0.0.1:1", false, true},
		{"other address", "192.0.2.1:1", false, false},
		{"other address, unchecked", "192.0.2.1:1", true, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			info, err := transport.SelfCert(zap.NewNop(), t.TempDir(), []string{tc.certified}, 1, x509.ExtKeyUsageClientAuth)
			must(err)
			info.TrustedCAFile, info.ClientCertAuth, info.SkipClientSANVerify = info.CertFile, true, tc.skip
			plain, err := net.Listen("tcp", "127.0.0.1:0")
			must(err)
			limit := newLimit("peer", 2, zap.NewNop())
			l, err := PeerTLS(limit.Apply(plain), &info, trust.NewFiles(nil))
			must(err)
			defer l.Close()

			silent, err := net.Dial("tcp", l.Addr().String())
			must(err)
			defer silent.Close()
			cert, err := tls.LoadX509KeyPair(info.CertFile, info.KeyFile)
			must(err)
			unfinished, err := l.Accept()
			must(err)
			defer unfinished.Close()
			conn, err := net.Dial("tcp", l.Addr().String())
			must(err)
			defer conn.Close()
			sent := make(chan error, 1)
			go func() {
				_, err := tls.Client(conn, &tls.Config{Certificates: []tls.Certificate{cert}, InsecureSkipVerify: true}).Write([]byte{1})
				sent <- err
			}()
			server, err := l.Accept()
			must(err)
			defer server.Close()
			_, readErr := server.Read(make([]byte, 1))
			_, writeErr := server.Write([]byte{1})
			must(<-sent)
			if (readErr == nil) != tc.ok || (writeErr == nil) != tc.ok {
				t.Errorf("read: %v, write: %v", readErr, writeErr)
			}
			if open := len(limit.slots); open != 2 {
				t.Errorf("%d connections count, want 2 with the unfinished handshake", open)
			}
			must(l.Close())
			if _, err := unfinished.Read(make([]byte, 1)); !errors.Is(err, context.Canceled) {
				t.Errorf("closing the listener ended a handshake with %v", err)
			}
		})
	}
}
