package gateway

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/gorilla/websocket"
)

// webSockets serves the JSON API over WebSocket as etcd does: one message per request and per response. etcd's
// proxy library is not used because it reads messages of any size, ignores --cors and cannot be stopped.
func (s *Server) webSockets(api http.Handler) http.Handler {
	upgrader := websocket.Upgrader{
		Subprotocols: []string{"Bearer"},
		CheckOrigin:  func(*http.Request) bool { return true }, // origins.admit has done that
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !websocket.IsWebSocketUpgrade(r) {
			api.ServeHTTP(w, r)
			return
		}
		// The HTTP server does not wait for upgraded connections, so Stop has to.
		s.mu.Lock()
		stopped := s.mu.stopped
		if !stopped {
			s.serving.Add(1)
			defer s.serving.Done()
		}
		s.mu.Unlock()
		if stopped {
			http.Error(w, "server stopped", http.StatusServiceUnavailable)
		} else if conn, err := upgrader.Upgrade(w, r, nil); err == nil { // Upgrade sends its error to the client
			s.serveWebSocket(api, conn, r)
		}
	})
}

func (s *Server) serveWebSocket(api http.Handler, conn *websocket.Conn, r *http.Request) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()

	body, requests := io.Pipe()
	post := r.Clone(ctx)
	post.Method, post.Body, post.ContentLength = http.MethodPost, body, -1
	// Browsers cannot set headers here. They send cookies for any site's pages, so those need a trusted origin.
	if protocols := websocket.Subprotocols(r); len(protocols) == 2 && protocols[0] == "Bearer" {
		post.Header.Set("Authorization", protocols[1])
	} else if cookie, err := r.Cookie("token"); err == nil && s.origins.trusts(r) {
		post.Header.Set("Authorization", cookie.Value)
	}

	wg.Go(func() {
		select {
		case <-ctx.Done():
		case <-s.stopping:
			cancel()
		}
		conn.Close()
		body.Close()
	})
	var arriving sync.Mutex // held while a message is read
	wg.Go(func() {
		defer cancel()
		copyMessages(requests, conn, r.URL.Path == "/v3/watch" || r.URL.Path == "/v3/lease/keepalive", &arriving)
	})
	responses := &messageWriter{conn: conn, header: http.Header{}}
	api.ServeHTTP(responses, post)
	if responses.send() != nil {
		return
	}
	// A refused message may still be arriving. Closing the connection now could destroy the response.
	body.Close()
	giveUp := time.AfterFunc(drainTime, cancel)
	defer giveUp.Stop()
	arriving.Lock()
	defer arriving.Unlock()
	// The connection closes next, whether or not the client still reads.
	_ = conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(websocket.CloseNormalClosure, ""), time.Now().Add(time.Second))
}

// copyMessages writes each message as a line until the connection ends. Unless the method takes a stream, the body
// ends after the first message; reading continues, to answer pings and notice a disconnect. The body's reader limits
// the size of messages, and what it does not take is discarded.
func copyMessages(body io.WriteCloser, conn *websocket.Conn, stream bool, arriving sync.Locker) {
	for open := true; ; {
		_, message, err := conn.NextReader()
		if err != nil {
			return
		}
		if open {
			arriving.Lock()
			_, err = io.Copy(body, io.MultiReader(message, strings.NewReader("\n")))
			open = stream && err == nil
			if !open {
				body.Close()
				_, _ = io.Copy(io.Discard, message) // NextReader returns the same error
			}
			arriving.Unlock()
		}
	}
}

// messageWriter is an http.ResponseWriter that sends each line as a message. Errors are JSON like other responses.
type messageWriter struct {
	conn   *websocket.Conn
	header http.Header
	line   []byte
}

func (w *messageWriter) Header() http.Header { return w.header }
func (w *messageWriter) WriteHeader(int)     {}
func (w *messageWriter) Flush()              {}

func (w *messageWriter) Write(p []byte) (int, error) {
	for line := range bytes.Lines(p) {
		text, complete := bytes.CutSuffix(line, []byte("\n"))
		w.line = append(w.line, text...)
		if complete {
			if err := w.send(); err != nil {
				return 0, err
			}
		}
	}
	return len(p), nil
}

func (w *messageWriter) send() error {
	line := w.line
	if w.line = nil; len(line) == 0 {
		return nil
	}
	return w.conn.WriteMessage(websocket.TextMessage, line)
}
