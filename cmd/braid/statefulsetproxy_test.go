package main

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
)

// A process reads the proxy variables only once, so the test runs itself again with them.
func TestPodsIgnoreProxyVariables(t *testing.T) {
	if os.Getenv("BRAID_TEST_PROXIED") == "" {
		proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			t.Errorf("the proxy got %s %s", r.Method, r.Host)
			w.WriteHeader(http.StatusForbidden)
		}))
		defer proxy.Close()
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = []string{"BRAID_TEST_PROXIED=1", "HTTPS_PROXY=" + proxy.URL, "HTTP_PROXY=" + proxy.URL}
		if out, err := child.CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
		return
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	pod := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(pod, health.NewServer())
	go pod.Serve(listener)
	defer pod.Stop()

	var f clientFlags
	cmd := group("test", "")
	f.register(cmd)
	connect, err := f.connector(cmd)
	if err != nil {
		t.Fatal(err)
	}
	// Loopback addresses are never proxied. This one is, and it leads to the same listener.
	ctx, conn, err := connect(t.Context(), fmt.Sprint("http://0.0.0.0:", listener.Addr().(*net.TCPAddr).Port))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{}); err != nil {
		t.Fatal(err)
	}
}
