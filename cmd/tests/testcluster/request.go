//go:build linux

package testcluster

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
)

// Request is a call of another program's HTTP API.
type Request struct {
	Method, URL, Body string
	Header            http.Header
}

// Send returns the response's body. A status other than 2xx is an error.
func (r Request) Send(ctx context.Context) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, r.Method, r.URL, strings.NewReader(r.Body))
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, r.Header)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s %s: %s: %s", r.Method, r.URL, resp.Status, body)
	}
	return body, err
}

// Decode is Send for a response in JSON.
func (r Request) Decode(ctx context.Context, into any) error {
	body, err := r.Send(ctx)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, into)
}
