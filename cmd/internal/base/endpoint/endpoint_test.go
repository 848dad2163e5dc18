package endpoint

import (
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health/grpc_health_v1"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]string{
		"n1:2379": "passthrough:///n1:2379", " HTTPS://n1:2379/ ": "passthrough:///n1:2379", "[::1]:2379/": "passthrough:///[::1]:2379",
		":2379": "passthrough:///:2379", "unix:///run/s": "unix:/run/s", "unixs://n1:1": "unix:n1:1", "unix:s": "passthrough:///unix:s",
		"unixs:/run/s": "unix:/run/s", "unixs:s": "unix:s",
		"": "", "http://": "", "n1": "", "n1:": "", "n1:99999": "", "::1:2379": "", "ftp://n1:1": "", "http://n1:1/v3": "", "n1:1 n2:1": "",
		"http://root:secret@n1:1": "",
	} {
		e, err := Parse(text)
		if (err != nil) != (want == "") || err == nil && e.Target() != want || err != nil && strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %q, %v; want %q", text, e.Target(), err, want)
		}
		if u := e.URL(); err == nil && e.Scheme != "" && u.String() != e.String() {
			t.Errorf("%q: the URL is %s", text, &u)
		}
	}
}

func TestWrongSchemeIsNamed(t *testing.T) {
	secure, plain := httptest.NewUnstartedServer(http.NotFoundHandler()), httptest.NewServer(http.NotFoundHandler())
	defer plain.Close()
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	defer secure.Close()
	hangsUp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer hangsUp.Close()
	go func() {
		for conn, err := hangsUp.Accept(); err == nil; conn, err = hangsUp.Accept() {
			conn.Close()
		}
	}()
	for e, want := range map[Endpoint]string{
		{"http", secure.Listener.Addr().String()}: "use https://",
		{"https", plain.Listener.Addr().String()}: "use http://",
		{"http", plain.Listener.Addr().String()}:  "is it a client URL",
		{"http", hangsUp.Addr().String()}:         "",
	} {
		conn, err := e.Dial(credentials.NewTLS(&tls.Config{}))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_, err = grpc_health_v1.NewHealthClient(conn).Check(t.Context(), &grpc_health_v1.HealthCheckRequest{})
		if err == nil || !strings.Contains(err.Error(), want) || want == "" && strings.Contains(err.Error(), "TLS") {
			t.Errorf("%s: got %v, want %q", e, err, want)
		}
	}
}
