package s3server

import (
	"bytes"
	"encoding/pem"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// Fault is what the proxy does to a request.
type Fault int

// Cuts close the connection. Stalls keep it open and silent until the client gives up.
const (
	Pass            Fault = iota
	Unavailable           // respond with status 503
	CutRequest            // after half of the request's body, which the server receives
	StallRequest          // before the server receives anything
	LoseResponse          // cut after the server has responded
	CutResponse           // after half of the response's body
	StallResponse         // after half of the response's body
	Conflict              // respond with status 409, as after a concurrent write
	IgnoreCondition       // let a conditional write replace the object
)

// Proxy forwards requests to a server. It is safe for concurrent use.
type Proxy struct {
	server    *Server
	front     *httptest.Server
	caFile    string
	transport *http.Transport
	closing   chan struct{}

	mu   sync.Mutex // serialises calls of rule
	rule func(*http.Request) Fault
}

// Proxy starts a proxy that runs until the test ends.
func (s *Server) Proxy(t testing.TB) *Proxy {
	p := s.newProxy(t)
	p.front.Start()
	return p
}

// TLSProxy is Proxy with HTTPS.
func (s *Server) TLSProxy(t testing.TB) *Proxy {
	p := s.newProxy(t)
	p.front.StartTLS()
	p.caFile = filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(p.caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.front.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	return p
}

func (s *Server) newProxy(t testing.TB) *Proxy {
	p := &Proxy{server: s, transport: &http.Transport{DisableCompression: true}, closing: make(chan struct{})}
	p.front = httptest.NewUnstartedServer(http.HandlerFunc(p.serve))
	t.Cleanup(func() {
		close(p.closing)
		p.front.CloseClientConnections()
		p.front.Close()
		p.transport.CloseIdleConnections()
	})
	return p
}

// Endpoint returns the proxy's URL.
func (p *Proxy) Endpoint() string { return p.front.URL }

// Flags returns the flags that point braid at the proxy.
func (p *Proxy) Flags() []string {
	if p.caFile != "" {
		return []string{"--s3-endpoint=" + p.Endpoint(), "--s3-cacert=" + p.caFile}
	}
	return []string{"--s3-endpoint=" + p.Endpoint()}
}

// SetRule installs the function that chooses each request's fault; nil passes all. Calls do not overlap, and none
// of the previous rule is running when SetRule returns.
func (p *Proxy) SetRule(rule func(*http.Request) Fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rule = rule
}

// Set gives every request the same fault.
func (p *Proxy) Set(f Fault) { p.SetRule(func(*http.Request) Fault { return f }) }

func (p *Proxy) choose(r *http.Request) Fault {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.rule == nil {
		return Pass
	}
	return p.rule(r)
}

func (p *Proxy) serve(w http.ResponseWriter, r *http.Request) {
	fault := p.choose(r)
	body, err := io.ReadAll(r.Body)
	cutIf(err != nil || fault == CutRequest && len(body) == 0)
	if fault == Conflict {
		http.Error(w, "<Error><Code>ConditionalRequestConflict</Code></Error>", http.StatusConflict)
		return
	}
	out := r.Clone(r.Context()) // keeps the Host header, which is signed
	out.RequestURI, out.URL.Scheme, out.URL.Host = "", "http", p.server.addrs["s3.port"]
	switch fault {
	case Unavailable:
		http.Error(w, "injected fault", http.StatusServiceUnavailable)
		return
	case StallRequest:
		p.stall(r)
	case CutRequest:
		body = body[:len(body)/2] // the transport closes the connection after a short body
	case IgnoreCondition:
		if r.Header.Get("If-None-Match") != "" { // it is signed, and so cannot be removed
			cutIf(p.server.Delete(strings.TrimPrefix(r.URL.Path, "/"+Bucket+"/")) != nil)
		}
	}
	if out.Body = http.NoBody; out.ContentLength != 0 {
		out.Body = io.NopCloser(bytes.NewReader(body))
	}
	resp, err := p.transport.RoundTrip(out)
	cutIf(err != nil)
	defer resp.Body.Close()
	body, err = io.ReadAll(resp.Body)
	cutIf(err != nil || fault == CutRequest || fault == LoseResponse)
	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	if fault != CutResponse && fault != StallResponse {
		_, err = w.Write(body)
		cutIf(err != nil && len(body) > 0)
		return
	}
	_, err = w.Write(body[:len(body)/2])
	cutIf(err != nil || http.NewResponseController(w).Flush() != nil || fault == CutResponse)
	p.stall(r)
}

func (p *Proxy) stall(r *http.Request) {
	select {
	case <-r.Context().Done():
	case <-p.closing:
	}
	cutIf(true)
}

// cutIf ends the handler and closes the client's connection.
func cutIf(condition bool) {
	if condition {
		panic(http.ErrAbortHandler)
	}
}
