package objstore

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"
)

const stallTimeoutMax = 30 * time.Second

// stallGuard fails a request that makes no progress for a time. A slow transfer and a slow consumer are no stalls.
type stallGuard struct {
	next    http.RoundTripper
	timeout time.Duration
}

func (g stallGuard) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	stalled := func() { cancel(fmt.Errorf("the connection stalled for %v", g.timeout)) }
	sending := time.AfterFunc(g.timeout, stalled)
	defer sending.Stop()
	req = req.WithContext(ctx)
	if req.Body != nil {
		req.Body = requestBody{req.Body, sending, g.timeout}
	}
	resp, err := g.next.RoundTrip(req)
	if err != nil {
		cancel(nil)
		return nil, err
	}
	receiving := time.AfterFunc(g.timeout, stalled)
	receiving.Stop()
	resp.Body = responseBody{resp.Body, receiving, g.timeout, cancel}
	return resp, nil
}

type requestBody struct {
	io.ReadCloser
	timer   *time.Timer
	timeout time.Duration
}

func (b requestBody) Read(p []byte) (int, error) {
	if b.timer.Stop() {
		b.timer.Reset(b.timeout)
	}
	return b.ReadCloser.Read(p)
}

type responseBody struct {
	io.ReadCloser
	timer   *time.Timer
	timeout time.Duration
	cancel  context.CancelCauseFunc
}

func (b responseBody) Read(p []byte) (int, error) {
	b.timer.Reset(b.timeout)
	defer b.timer.Stop()
	return b.ReadCloser.Read(p)
}

func (b responseBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}
