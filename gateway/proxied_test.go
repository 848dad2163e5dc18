package gateway_test

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"braid/gateway"
)

// dialAsProxy opens one connection that offers only HTTP/2, and that the HTTP server gets.
func dialAsProxy(t *testing.T, s *gateway.Server) *http.ClientConn {
	cert, pool := certificate(t, "")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve(l, gateway.Port{TLS: &tls.Config{Certificates: []tls.Certificate{cert}}}) }()
	t.Cleanup(func() {
		l.Close()
		<-served
	})
	dialer := &tls.Dialer{Config: &tls.Config{RootCAs: pool, NextProtos: []string{"h2"}}}
	transport := &http.Transport{ForceAttemptHTTP2: true, DialTLSContext: dialer.DialContext}
	conn, err := transport.NewClientConn(t.Context(), "https", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// A proxy carries the requests of many clients. Those that wait for memory must be neither refused, nor use up the
// connection's window.
func TestLargeRequestsQueueOnAProxysConnection(t *testing.T) {
	f := start(t, func(c *gateway.Config) { c.Memory.Uploads = 16 << 20 })
	conn := dialAsProxy(t, f.server)
	message, err := proto.Marshal(&pb.RangeRequest{Key: make([]byte, 1<<20)})
	if err != nil {
		t.Fatal(err)
	}
	frame := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
	var wg sync.WaitGroup
	defer wg.Wait()
	for range 80 {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://braid"+pb.KV_Range_FullMethodName, bytes.NewReader(frame))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", "application/grpc")
		wg.Go(func() {
			resp, err := conn.RoundTrip(req)
			if err != nil {
				t.Error(err)
				return
			}
			defer resp.Body.Close()
			_, err = io.Copy(io.Discard, resp.Body)
			if err != nil || resp.Trailer.Get("Grpc-Status") != "0" {
				t.Errorf("trailer %v, error %v", resp.Trailer, err)
			}
		})
	}
}
