package gateway_test

import (
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"go.uber.org/zap"

	"braid/gateway"
)

func TestFrontServesProbesWithoutServer(t *testing.T) {
	certs := httptest.NewTLSServer(nil)
	defer certs.Close()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	front, served := gateway.NewFront(zap.NewNop(), []string{"braid.example"}), make(chan error, 1)
	go func() { served <- front.Serve(l, gateway.Port{TLS: certs.TLS, Plain: true}) }()
	for _, tc := range []struct {
		scheme, path string
		want         int
	}{
		{"https", "/livez", http.StatusOK},
		{"https", "/livez/serializable_read", http.StatusOK},
		{"https", "/livez/unknown", http.StatusNotFound},
		{"https", "/readyz/linearizable_read", http.StatusServiceUnavailable},
		{"http", "/metrics", http.StatusMisdirectedRequest},
	} {
		resp, err := certs.Client().Get(tc.scheme + "://" + l.Addr().String() + tc.path)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != tc.want {
			t.Errorf("%s %s: status %d, want %d", tc.scheme, tc.path, resp.StatusCode, tc.want)
		}
	}
	front.Close(t.Context())
	if err := <-served; err != nil {
		t.Error(err)
	}
}
