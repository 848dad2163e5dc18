package main

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/tools/freeport"
)

// realNode is the program over the real node, on ports of its own.
type realNode struct {
	t      *testing.T
	client string // URL
	args   []string
	cmd    *exec.Cmd
	stderr *bytes.Buffer
	drain  chan error
}

func newRealNode(t *testing.T, scheme string, extra ...string) *realNode {
	t.Helper()
	port, err := freeport.Range(2)
	if err != nil {
		t.Fatal(err)
	}
	n := &realNode{t: t, client: fmt.Sprintf("%s://127.0.0.1:%d", scheme, port)}
	peer := fmt.Sprintf("http://127.0.0.1:%d", port+1)
	n.args = append([]string{"--data-dir=" + filepath.Join(t.TempDir(), "data"), "--listen-client-urls=" + n.client, "--advertise-client-urls=" + n.client,
		"--listen-peer-urls=" + peer, "--initial-advertise-peer-urls=" + peer, "--initial-cluster=default=" + peer}, extra...)
	return n
}

// start runs the program until it says that it is ready.
func (n *realNode) start(extra ...string) {
	n.t.Helper()
	n.cmd = program(n.t, "real", append(n.args, extra...)...)
	n.stderr = &bytes.Buffer{}
	pipe, err := n.cmd.StderrPipe()
	if err != nil {
		n.t.Fatal(err)
	}
	out := io.TeeReader(pipe, n.stderr)
	if err := n.cmd.Start(); err != nil {
		n.t.Fatal(err)
	}
	cmd := n.cmd
	n.t.Cleanup(func() { _ = cmd.Process.Kill() }) // gone already when the test went well
	watchdog := time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() })
	defer watchdog.Stop()
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		if strings.Contains(lines.Text(), "braid is ready") {
			n.drain = make(chan error, 1)
			go func() {
				_, err := io.Copy(io.Discard, out)
				n.drain <- err
			}()
			return
		}
	}
	_ = n.cmd.Wait()
	n.t.Fatalf("the node did not become ready:\n%s", n.stderr)
}

func (n *realNode) kill() {
	n.t.Helper()
	if err := n.cmd.Process.Kill(); err != nil {
		n.t.Fatal(err)
	}
	<-n.drain
	_ = n.cmd.Wait() // killed
}

// post calls the JSON mapping of the API.
func (n *realNode) post(path, body string) string {
	n.t.Helper()
	c := &http.Client{Timeout: time.Minute, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}}
	resp, err := c.Post(n.client+path, "application/json", strings.NewReader(body))
	if err != nil {
		n.t.Fatalf("%v\n%s", err, n.stderr)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		n.t.Fatalf("%s: %s, %v\n%s", path, resp.Status, err, b)
	}
	return strings.ReplaceAll(string(b), " ", "")
}

const (
	putHello = `{"key":"aGVsbG8=","value":"d29ybGQ="}`
	getHello = `{"key":"aGVsbG8="}`
)

// TestNodeSurvivesKill writes, kills the process, and reads what was acknowledged.
func TestNodeSurvivesKill(t *testing.T) {
	t.Parallel()
	n := newRealNode(t, "http", "--region-split-keys=a,m")
	n.start()
	if got := n.post("/v3/kv/put", putHello); !strings.Contains(got, `"revision":"2"`) {
		t.Errorf("the first put of a store answers %s", got)
	}
	n.kill()
	n.start()
	if got := n.post("/v3/kv/range", getHello); !strings.Contains(got, `"value":"d29ybGQ="`) || !strings.Contains(got, `"mod_revision":"2"`) {
		t.Errorf("after kill -9: %s", got)
	}
	var list strings.Builder
	if status := runCommand([]string{"region", "list", "--endpoints", n.client}, &list, &list); status != 0 || strings.Count(list.String(), "\n") != 4 {
		t.Errorf("braid region list: %d\n%s", status, list.String())
	}
	n.kill()

	// Cluster flags count only at the first start (N4).
	n.args = append(n.args, "--initial-cluster-token=another")
	n.start()
	if got := n.post("/v3/kv/range", getHello); !strings.Contains(got, `"value":"d29ybGQ="`) {
		t.Errorf("with another token: %s", got)
	}
	n.kill()

	// The same directory in another mode.
	for _, tc := range []struct{ flags, want string }{
		{"--single-group", "exclude each other"},
		{"--region-split-keys= --single-group", "holds a store in multi-group mode"},
	} {
		cmd := program(t, "real", append(n.args, strings.Fields(tc.flags)...)...)
		out, err := cmd.CombinedOutput()
		if err == nil || cmd.ProcessState.ExitCode() != exitError || !strings.Contains(string(out), tc.want) {
			t.Errorf("%s: %v\n%s\nwant %q", tc.flags, err, out, tc.want)
		}
	}
}

// TestNodeWithAutoTLS serves clients with a certificate of its own making.
func TestNodeWithAutoTLS(t *testing.T) {
	t.Parallel()
	n := newRealNode(t, "https", "--auto-tls")
	n.start()
	if got := n.post("/v3/kv/put", putHello); !strings.Contains(got, `"revision":"2"`) {
		t.Errorf("got %s", got)
	}
	var status strings.Builder
	if got := runCommand([]string{"pd", "status", "--insecure-skip-tls-verify", "--endpoints", n.client}, &status, &status); got != 0 {
		t.Errorf("braid pd status over TLS: %d\n%s", got, status.String())
	}
	n.kill()
}

// TestAdminNeedsRoot gives the commands users of all kinds, in the ways that etcdctl knows.
func TestAdminNeedsRoot(t *testing.T) {
	n := newRealNode(t, "http")
	n.start()
	run := func(stdin string, args ...string) (int, string) {
		var out strings.Builder
		cmd := program(t, "real", append(args, "--endpoints", n.client)...)
		cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &out, &out
		_ = cmd.Run() // its status says it
		return cmd.ProcessState.ExitCode(), out.String()
	}
	if status, out := run("", "pd", "status", "--user=root:pw"); status != 0 {
		t.Errorf("a name while there are no users: %d\n%s", status, out)
	}
	for _, call := range [][2]string{
		{"user/add", `{"name":"root","password":"pw"}`}, {"user/add", `{"name":"u","password":"p:w"}`},
		{"user/grant", `{"user":"root","role":"root"}`}, {"enable", `{}`},
	} {
		n.post("/v3/auth/"+call[0], call[1])
	}
	for _, tc := range []struct {
		user, password string // of the environment
		flags, stdin   string
		status         int
		want           string
	}{
		{"", "", "", "", exitError, "etcdserver: user name is empty"},
		{"", "", "--user=u:p:w", "", exitError, "etcdserver: permission denied"},
		{"", "", "--user=u --password=p:w", "", exitError, "etcdserver: permission denied"},
		{"", "", "--user=root:wrong", "", exitError, "etcdserver: authentication failed, invalid user ID or password"},
		{"", "", "--user=root:pw", "", exitOK, "region 2 "},
		{"", "", "--user=root", "pw\n", exitOK, "region 2 "},
		{"", "", "--user=root", "", exitError, "reading the password"},
		{"root:pw", "", "", "", exitOK, "region 2 "},
		{"root", "pw", "", "", exitOK, "region 2 "},
		{"u", "pw", "--user=root", "", exitOK, "region 2 "},
	} {
		t.Setenv("ETCDCTL_USER", tc.user)
		t.Setenv("ETCDCTL_PASSWORD", tc.password)
		args := append([]string{"region", "transfer", "2", "default"}, strings.Fields(tc.flags)...)
		if status, out := run(tc.stdin, args...); status != tc.status || !strings.Contains(out, tc.want) {
			t.Errorf("%+v: status %d\n%s", tc, status, out)
		}
	}
	t.Setenv("ETCDCTL_USER", "")
	t.Setenv("ETCDCTL_PASSWORD", "")
	for _, command := range [][]string{{"doctor"}, {"backup", t.TempDir()}, {"store", "list"}} {
		for flag, hint := range map[string]string{"--user=": "pass --user", "--user=u:p:w": "needs the root role"} {
			if status, out := run("", append(command, flag)...); status != exitError || !strings.Contains(out, hint) {
				t.Errorf("%s %s: status %d, want the hint %q\n%s", command, flag, status, hint, out)
			}
		}
	}
	n.kill()
}
