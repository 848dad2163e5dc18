// Package secrets plants markers wherever braid takes a secret, and looks for them in everything that it emits.
package secrets

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// run holds the markers. It belongs to the test's goroutine.
type run struct {
	t        *testing.T
	ctx      context.Context
	bin, dir string
	markers  map[string]string // to the place where each was planted
	// planted has the names of the flags, variables and keys that got a marker.
	planted map[string]bool
	nodes   []*proc.Node
}

func newRun(t *testing.T) *run {
	return &run{t: t, ctx: tc.Within(t, 5*time.Minute), bin: tc.Braid(t), dir: t.TempDir(), markers: map[string]string{}, planted: map[string]bool{}}
}

// plant records a secret that is given under some names.
func (r *run) plant(secret string, names ...string) string {
	r.markers[secret] = strings.Join(names, " or ")
	for _, name := range names {
		r.planted[name] = true
	}
	return secret
}

func (r *run) marker(names ...string) string { return r.plant("M"+rand.Text(), names...) }

func (r *run) file(content string) string {
	path := filepath.Join(r.dir, strings.ToLower(rand.Text()))
	tc.Must(r.t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// keyPair returns the files of a self-signed certificate. The second line of its key is the marker.
func (r *run) keyPair(names ...string) (certFile, keyFile, keyText string) {
	cert, key := tc.KeyPair(r.t, "test", "")
	r.plant(strings.Split(string(key), "\n")[1], names...)
	return r.file(string(cert)), r.file(string(key)), string(key)
}

// keyFlags returns a flag for a new certificate, and one for its key.
func (r *run) keyFlags(certFlag, keyFlag string) []string {
	cert, key, _ := r.keyPair(keyFlag)
	return []string{"--" + certFlag + "=" + cert, "--" + keyFlag + "=" + key}
}

// check fails for each marker in something that braid has emitted.
func (r *run) check(what string, text []byte) {
	r.t.Helper()
	for marker, place := range r.markers {
		for _, form := range []string{marker, base64.RawStdEncoding.EncodeToString([]byte(marker[:24]))} {
			if i := bytes.Index(text, []byte(form)); i >= 0 {
				r.t.Errorf("%s shows the secret of %s: %q", what, place, text[max(0, i-80):i+len(form)])
			}
		}
	}
}

func (r *run) checkFiles(dir string) (files int) {
	r.t.Helper()
	tc.Must(r.t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := os.ReadFile(path)
		r.check(path, append(text, path...))
		files++
		return err
	}))
	return files
}

// command returns braid with an environment that has only env. It ends with the test at the latest.
func (r *run) command(env []string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(r.ctx, r.bin, args...)
	cmd.Dir, cmd.Env = r.dir, append([]string{"HOME=" + r.dir, "TMPDIR=" + r.dir}, env...)
	return cmd
}

func (r *run) output(env []string, args ...string) (string, error) {
	r.t.Helper()
	out, err := r.command(env, args...).CombinedOutput()
	r.check("the output of braid "+args[0], out)
	return string(out), err
}

func (r *run) succeeds(env []string, args ...string) string {
	r.t.Helper()
	out, err := r.output(env, args...)
	if err != nil {
		r.t.Fatalf("braid %q: %v: %s", args, err, out)
	}
	return out
}

func (r *run) fails(env []string, args ...string) {
	r.t.Helper()
	if out, err := r.output(env, args...); err == nil || out == "" || r.ctx.Err() != nil {
		r.t.Fatalf("braid %q must fail and say why: %v: %s", args, err, out)
	}
}

// node prepares a member that logs, profiles and traces all that it can.
func (r *run) node(name string, traces *traces, args ...string) *proc.Node {
	n := proc.New(proc.Config{Name: name, Bin: r.bin, Dir: filepath.Join(r.dir, name), Client: tc.FreeAddr(r.t), Peer: tc.FreeAddr(r.t), Token: name, Args: append([]string{
		"--log-level=debug", "--enable-pprof", "--metrics=extensive", "--warning-unary-request-duration=1us", "--bcrypt-cost=4",
		"--enable-distributed-tracing", "--distributed-tracing-address=" + traces.addr, "--distributed-tracing-sampling-rate=1000000"}, args...)})
	r.nodes = append(r.nodes, n)
	r.t.Cleanup(func() {
		if n.Running() {
			tc.Must(r.t, n.Kill())
		}
	})
	return n
}

var routes = []string{
	"/", "/metrics", "/health", "/livez?verbose", "/readyz?verbose", "/version", "/status/", "/status/view", "/status/survey", "/debug/vars",
	"/debug/pprof/", "/debug/pprof/cmdline", "/debug/pprof/symbol", "/debug/pprof/goroutine?debug=2", "/debug/pprof/goroutine?debug=1",
	"/debug/pprof/heap?debug=1", "/debug/pprof/allocs?debug=1", "/debug/pprof/block?debug=1", "/debug/pprof/mutex?debug=1",
	"/debug/pprof/threadcreate?debug=1", "/debug/pprof/trace?seconds=0.1",
}

// checkRoutes requests every route as root. Those in served must exist.
func (r *run) checkRoutes(base, password string, served ...string) {
	r.t.Helper()
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}}
	for _, route := range routes {
		req, err := http.NewRequestWithContext(r.ctx, http.MethodGet, base+route, nil)
		tc.Must(r.t, err)
		req.SetBasicAuth("root", password)
		resp, err := client.Do(req)
		tc.Must(r.t, err)
		body, err := io.ReadAll(resp.Body)
		tc.Must(r.t, errors.Join(err, resp.Body.Close()))
		r.check(route, body)
		if slices.Contains(served, route) && resp.StatusCode != http.StatusOK {
			r.t.Errorf("%s%s: %s: %s", base, route, resp.Status, body)
		}
	}
}

// traces collects spans as text.
type traces struct {
	collector.UnimplementedTraceServiceServer
	addr string
	mu   sync.Mutex
	text []byte
}

func (r *run) collectTraces() *traces {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	tc.Must(r.t, err)
	c, server := &traces{addr: listener.Addr().String()}, grpc.NewServer()
	collector.RegisterTraceServiceServer(server, c)
	go server.Serve(listener)
	r.t.Cleanup(server.Stop)
	return c
}

func (c *traces) Export(_ context.Context, req *collector.ExportTraceServiceRequest) (*collector.ExportTraceServiceResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.text = append(c.text, req.String()...)
	return &collector.ExportTraceServiceResponse{}, nil
}

func (c *traces) all() []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.text
}
