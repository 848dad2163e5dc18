package process

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

// A proxy that offers only HTTP/2 sends all kinds of request on one connection.
func TestMixedRequestsOnOneHTTP2Connection(t *testing.T) {
	c := tc.New(t, bounds, tc.Braid(t), 1)
	c.RequireTLS("root")
	c.StartAll()
	n := c.Nodes[0]
	config := tc.Value(c.TLS.ClientConfig())(t)
	config.NextProtos = []string{"h2"}
	transport := &http.Transport{ForceAttemptHTTP2: true, DialTLSContext: (&tls.Dialer{Config: config}).DialContext}
	conn := tc.Value(transport.NewClientConn(bounds.Context(t), "https", n.Client))(t)
	defer conn.Close()
	send := func(method, path, contentType, body string) *http.Response {
		req := tc.Value(http.NewRequestWithContext(bounds.Context(t), method, n.ClientURL()+path, strings.NewReader(body)))(t)
		req.Header.Set("Content-Type", contentType)
		resp := tc.Value(conn.RoundTrip(req))(t)
		defer resp.Body.Close()
		tc.Must(t, tc.ErrOf(io.Copy(io.Discard, resp.Body)))
		if resp.StatusCode != http.StatusOK || resp.ProtoMajor != 2 {
			t.Errorf("%s: %s %s", path, resp.Proto, resp.Status)
		}
		return resp
	}
	listUsers := func() {
		const emptyMessage = "\x00\x00\x00\x00\x00"
		resp := send("POST", "/etcdserverpb.Auth/UserList", "application/grpc", emptyMessage)
		if resp.Trailer.Get("Grpc-Status") != "0" {
			t.Errorf("gRPC: %v, %v", resp.Header, resp.Trailer)
		}
	}
	listUsers()
	send("POST", "/v3/kv/put", "application/json", `{"key":"YQ=="}`)
	for _, path := range []string{"/health", "/version", "/metrics"} {
		send("GET", path, "", "")
	}
	c.EnableAuth("secret")
	listUsers() // as the certificate's user
}

func TestPeerMetricsFollowAFailure(t *testing.T) {
	c := tc.New(t, bounds, tc.Braid(t), 3).StartAll()
	local, remote := c.Nodes[0], c.Nodes[2]
	remoteID, pair := memberID(c, remote), peerLabels(c, local, remote)
	await := func(series string, ok func(float64) bool) {
		t.Helper()
		bounds.Eventually(t, series, func(ctx context.Context) error { return tc.CheckMetric(ctx, local.ClientURL(), series, ok) })
	}
	await("etcd_network_active_peers"+pair, func(v float64) bool { return v == 1 })
	c.KillNodes(remote)
	await("etcd_network_active_peers"+pair, func(v float64) bool { return v == 0 })
	await("etcd_network_disconnected_peers_total"+pair, func(v float64) bool { return v >= 1 })
	c.StartNodes(remote)
	await("etcd_network_active_peers"+pair, func(v float64) bool { return v == 1 })
	if !isBraid(t) { // etcd has the other series only after a failure or a snapshot
		return
	}
	tc.Must(t, tc.ErrOf(tc.Metric(bounds.Context(t), local.ClientURL(), fmt.Sprintf(`etcd_network_peer_received_failures_total{From="%x"}`, remoteID))))
}

func TestProxiesBetweenPeersAreNamed(t *testing.T) {
	if !isBraid(t) {
		t.Skip("etcd's peers speak HTTP/1")
	}
	proxy := httptest.NewServer(http.NotFoundHandler())
	defer proxy.Close()
	c := tc.New(t, bounds, tc.Braid(t), 1)
	useNameServer(c)
	_, closedPort, err := net.SplitHostPort(tc.FreeAddr(t))
	tc.Must(t, err)
	n := c.Nodes[0]
	n.InitialCluster += ",behind=" + proxy.URL + ",beyond=http://v4.test:" + closedPort
	n.Env = []string{"HTTP_PROXY=" + proxy.URL}
	tc.Must(t, n.Launch())
	for _, cause := range []string{"must forward TCP", "members ignore HTTP_PROXY"} {
		bounds.Eventually(t, "the log says: "+cause, func(context.Context) error {
			if !strings.Contains(string(tc.Value(os.ReadFile(n.LogPath()))(t)), cause) {
				return errors.New(n.LogTail())
			}
			return nil
		})
	}
}
