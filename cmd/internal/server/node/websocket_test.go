package node

import (
	"errors"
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
