package gateway_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"strings"
	"testing"
	"time"

	"braid/gateway"
)

// chunkedWatch is a watch over HTTP/1 whose request has no length.
type chunkedWatch struct {
	t             *testing.T
	raw, requests io.Writer
	conn          *bufio.Reader
}

func dialWithDeadline(t *testing.T, addr string) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(30 * time.Second)); err != nil {
		t.Fatal(err)
	}
	return conn
}

func beginChunkedWatch(t *testing.T, addr, headers string) chunkedWatch {
	t.Helper()
	conn := dialWithDeadline(t, addr)
	_, err := fmt.Fprintf(conn, "POST /v3/watch HTTP/1.1\r\nHost: %s\r\nTransfer-Encoding: chunked\r\n%s\r\n", addr, headers)
	if err != nil {
		t.Fatal(err)
	}
	return chunkedWatch{t, conn, httputil.NewChunkedWriter(conn), bufio.NewReader(conn)}
}

func (w chunkedWatch) send(text string) {
	w.t.Helper()
	if _, err := io.WriteString(w.requests, text); err != nil {
		w.t.Fatal(err)
	}
}

func (w chunkedWatch) response(status int) *bufio.Reader {
	w.t.Helper()
	resp, err := http.ReadResponse(w.conn, nil)
	if err != nil || resp.StatusCode != status {
		w.t.Fatalf("got %v, %v; want status %d", resp, err, status)
	}
	return bufio.NewReader(resp.Body)
}

func TestJSONStreamRespondsWhileItsBodyIsOpen(t *testing.T) {
	f := start(t, nil)
	for name, headers := range map[string]string{"plain": "", "with Expect": "Expect: 100-continue\r\n"} {
		t.Run(name, func(t *testing.T) {
			const create = `{"create_request": {"key": "aw=="}}`
			w := beginChunkedWatch(t, f.addr, headers)
			if headers != "" {
				w.response(http.StatusContinue)
			}
			w.send(create)
			lines := w.response(http.StatusOK)
			for range 2 {
				line, err := lines.ReadString('\n')
				if err != nil || !strings.Contains(line, `"created"`) {
					t.Fatalf("got %q, %v; want a created watch", line, err)
				}
				w.send(create)
			}
		})
	}
}

// The message exceeds the sockets' buffers, so its sender gets to read only if the server discards the rest.
func TestRefusedChunkedStreamIsDrained(t *testing.T) {
	f := start(t, func(c *gateway.Config) { c.MaxRequestBytes = 1 << 10 })
	w := beginChunkedWatch(t, f.addr, "")
	w.send(`{"unknown": "` + strings.Repeat("x", 32<<20) + `"}`)
	line, err := w.response(http.StatusTooManyRequests).ReadString('\n')
	if err != nil || !strings.Contains(line, "larger than max") {
		t.Fatalf("got %q, %v; want the size limit's error", line, err)
	}
}

func TestBrokenChunkEndsAWatch(t *testing.T) {
	w := beginChunkedWatch(t, start(t, nil).addr, "")
	w.send(`{"create_request": {"key": "aw=="}}`)
	lines := w.response(http.StatusOK)
	if _, err := io.WriteString(w.raw, "zz\r\n"); err != nil {
		t.Fatal(err)
	}
	rest, err := io.ReadAll(lines)
	if err != nil || !strings.Contains(string(rest), "chunk length") {
		t.Fatalf("got %q, %v; want the chunk's error", rest, err)
	}
}

// The body ends only after the response has begun, as it mostly does when a client sends its last chunk by itself.
func TestChunkedRenewalsKeepTheirConnection(t *testing.T) {
	f := start(t, func(c *gateway.Config) { c.Leases = &overloadedLeases{} })
	conn := dialWithDeadline(t, f.addr)
	responses := bufio.NewReader(conn)
	for i := range 20 {
		_, err := fmt.Fprintf(conn, "POST /v3/lease/keepalive HTTP/1.1\r\nHost: %s\r\nTransfer-Encoding: chunked\r\n\r\n9\r\n{\"ID\": 1}\r\n", f.addr)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.ReadResponse(responses, nil)
		if err != nil || resp.Close || resp.StatusCode != http.StatusOK {
			t.Fatalf("renewal %d: got %v, %v", i, resp, err)
		}
		if _, err := io.WriteString(conn, "0\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		if err != nil || !strings.Contains(string(body), `"ID":"1"`) {
			t.Fatalf("renewal %d: got %s, %v", i, body, err)
		}
	}
}

func TestJSONStreamThatEndsBeforeItsBodyClosesTheConnection(t *testing.T) {
	f := start(t, func(c *gateway.Config) { c.Leases = &overloadedLeases{} })
	conn := dialWithDeadline(t, f.addr)
	responses := bufio.NewReader(conn)
	_, err := fmt.Fprintf(conn, "POST /v3/lease/keepalive HTTP/1.1\r\nHost: %s\r\nTransfer-Encoding: chunked\r\n\r\nb\r\n{\"ID\": 1} ]\r\n", f.addr)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(responses, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadAll(resp.Body); err != nil {
		t.Fatalf("the response is incomplete: %v", err)
	}
	if _, err := io.WriteString(conn, "0\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if _, err := responses.ReadByte(); err == nil || os.IsTimeout(err) {
		t.Errorf("got %v, want the end of the connection", err)
	}
}

// curl -T sends PUT unless it is told otherwise.
func TestJSONStreamRefusesPutByStatus(t *testing.T) {
	f := start(t, nil)
	conn := dialWithDeadline(t, f.addr)
	_, err := fmt.Fprintf(conn, "PUT /v3/watch HTTP/1.1\r\nHost: %s\r\nTransfer-Encoding: chunked\r\nExpect: 100-continue\r\n\r\n", f.addr)
	if err != nil {
		t.Fatal(err)
	}
	chunkedWatch{t: t, conn: bufio.NewReader(conn)}.response(http.StatusNotImplemented)
}
