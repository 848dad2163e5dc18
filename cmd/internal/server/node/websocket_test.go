package node

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"braid/cmd/internal/base/config"
)

func TestWebSocket(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, func(c *config.Config) { c.CORS = []string{"http://allowed.test"} })
	n := c.nodes[0]
	c.start(n)
	base := "ws://" + n.cfg.ListenClientURLs[0].Host
	dial := func(path string, header http.Header) *websocket.Conn {
		t.Helper()
		conn, _, err := new(websocket.Dialer).Dial(base+path, header)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		conn.SetReadDeadline(time.Now().Add(patience))
		return conn
	}
	expect := func(conn *websocket.Conn, request, want string) {
		t.Helper()
		if request != "" {
			if err := conn.WriteMessage(websocket.TextMessage, []byte(request)); err != nil {
				t.Fatal(err)
			}
		}
		if _, got, err := conn.ReadMessage(); err != nil || !strings.Contains(string(got), want) {
			t.Fatalf("%s: got %s, %v; want %s", request, got, err, want)
		}
	}

	watch := dial("/v3/watch", http.Header{"Origin": {"http://allowed.test"}})
	expect(watch, `{"create_request": {"key": "YQ=="}}`, `"created"`)
	expect(watch, `{"create_request": {"key": "aw=="}}`, `"watch_id"`)
	n.put("k", "v")
	expect(watch, "", `"dg=="`)
	expect(watch, `{"cancel_request": {"watch_id": 1}}`, `"canceled"`)
	expect(dial("/v3/kv/range", nil), `not JSON`, "invalid character")

	if _, _, err := new(websocket.Dialer).Dial(base+"/v3/watch", http.Header{"Origin": {"http://other.test"}}); !errors.Is(err, websocket.ErrBadHandshake) {
		t.Errorf("origin outside --cors: %v", err)
	}

	c.enableAuth(within(t))
	login, err := n.clientOf("").Authenticate(within(t), "root", "pw")
	if err != nil {
		t.Fatal(err)
	}
	expect(dial("/v3/kv/range", nil), `{"key": "aw=="}`, "user name is empty")
	for name, value := range map[string]string{"Sec-Websocket-Protocol": "Bearer, ", "Cookie": "token=", "Authorization": ""} {
		expect(dial("/v3/kv/range", http.Header{name: {value + login.Token}}), `{"key": "aw=="}`, `"dg=="`)
	}
	c.stop(n) // must not wait for the open watch
}

// As on etcd, text that is not JSON leaves the watches of earlier requests in place.
func TestWatchWithMalformedRequestEndsWithItsClient(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	n := c.nodes[0]
	c.start(n)
	host := n.cfg.ListenClientURLs[0].Host
	const create = `{"create_request": {"key": "aw=="}}`
	// The HTTP server discards a short rest by itself.
	malformed := strings.Repeat("text ", 100<<10)
	check := func(name string, conn net.Conn, next func() ([]byte, error)) {
		defer conn.Close()
		c.noError(conn.SetReadDeadline(time.Now().Add(patience)))
		for _, want := range []string{`"created"`, `"dg=="`} {
			got, err := next()
			if err != nil || !strings.Contains(string(got), want) {
				t.Fatalf("%s: got %s, %v; want %s", name, got, err, want)
			}
			if want == `"created"` {
				n.put("k", "v")
			}
		}
		c.noError(conn.Close())
		c.eventually("the watcher of "+name+" has ended", func() bool { return n.scrapeValue(watchersSeries) == 0 })
	}

	for name, rest := range map[string]string{
		"a POST":         fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(create+malformed), create+malformed),
		"a chunked POST": fmt.Sprintf("Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n", len(create+malformed), create+malformed),
	} {
		conn, err := net.Dial("tcp", host)
		c.noError(err)
		_, err = fmt.Fprintf(conn, "POST /v3/watch HTTP/1.1\r\nHost: %s\r\n%s", host, rest)
		c.noError(err)
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		c.noError(err)
		lines := bufio.NewReader(resp.Body)
		check(name, conn, func() ([]byte, error) { return lines.ReadBytes('\n') })
	}

	socket, _, err := new(websocket.Dialer).Dial("ws://"+host+"/v3/watch", nil)
	c.noError(err)
	for _, message := range []string{create, "text"} {
		c.noError(socket.WriteMessage(websocket.TextMessage, []byte(message)))
	}
	check("a WebSocket", socket.NetConn(), func() ([]byte, error) {
		_, message, err := socket.ReadMessage()
		return message, err
	})
}
