package gateway

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
)

// duplex lets a JSON stream over HTTP/1 respond while its requests still arrive. Otherwise net/http waits for the end
// of the body before the first response, or closes the body. The results replace w and the request's body,
// and end must be called when the call has ended.
func duplex(w http.ResponseWriter, r *http.Request) (_ http.ResponseWriter, _ io.ReadCloser, end func(), _ error) {
	if _, webSocket := w.(*messageWriter); webSocket || r.ProtoMajor != 1 || r.Method != http.MethodPost {
		return w, r.Body, func() {}, nil
	}
	call := &duplexCall{ResponseWriter: w, ReadCloser: r.Body}
	err := http.NewResponseController(w).EnableFullDuplex()
	if err != nil || r.ContentLength >= 0 || !strings.EqualFold(r.Header.Get("Expect"), "100-continue") {
		return call, call, call.end, err
	}
	// After an Expect header, net/http cannot send the response's header during a read of the body, which may stay
	// open, as that of `curl -T .` does. The header therefore goes first, and errors appear only in the body.
	w.WriteHeader(http.StatusContinue)
	w.Header().Set("Content-Type", "application/json")
	return call, call, call.end, call.FlushError()
}

// duplexCall is the response and the request body of a stream. It closes the connection if the call ends before the
// body has: net/http would abort the pending read, and cancel all later requests of the connection.
type duplexCall struct {
	http.ResponseWriter
	io.ReadCloser
	bodyEnded  atomic.Bool
	headerSent bool
}

func (c *duplexCall) Read(p []byte) (int, error) {
	n, err := c.ReadCloser.Read(p)
	if errors.Is(err, io.EOF) {
		c.bodyEnded.Store(true)
	}
	return n, err
}

func (c *duplexCall) WriteHeader(status int) {
	if c.headerSent {
		return
	}
	c.headerSent = true
	if status != http.StatusOK && !c.bodyEnded.Load() { // the call is ending, and the client can still be told
		c.Header().Set("Connection", "close")
	}
	c.ResponseWriter.WriteHeader(status)
}

func (c *duplexCall) end() {
	if !c.bodyEnded.Load() {
		// Once the header is out, only an exceeded limit makes net/http finish the response and then close the connection.
		_, _ = io.ReadAll(http.MaxBytesReader(c.ResponseWriter, io.NopCloser(strings.NewReader("x")), 0))
	}
}

func (c *duplexCall) Write(p []byte) (int, error) {
	c.WriteHeader(http.StatusOK)
	return c.ResponseWriter.Write(p)
}

func (c *duplexCall) FlushError() error {
	c.WriteHeader(http.StatusOK)
	return http.NewResponseController(c.ResponseWriter).Flush()
}

func (c *duplexCall) Unwrap() http.ResponseWriter { return c.ResponseWriter }
