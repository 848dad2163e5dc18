package clients

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/cmd/tests/install"
	tc "braid/cmd/tests/testcluster"
)

// Debian 12 installs these. Its Python is the one that finds python3-etcd3.
const (
	debianPython = "/usr/bin/python3"
	oldEtcdctl   = "/usr/bin/etcdctl"
)

// watchOver reports the end of a program that should run as long as the test.
func (p *probe) watchOver(cmd *tc.Command) {
	all := p.all
	p.all = func() []report {
		if cmd.Done() {
			return append(all(), report{Kind: broken, Text: cmd.String()})
		}
		return all()
	}
}

// completeLines leaves out a line that is still being written.
func completeLines(text string) []string {
	lines := strings.Split(text, "\n")
	return lines[:len(lines)-1]
}

// runScript starts a script of testdata. It prints reports as JSON, and writes when it reads a line.
func runScript(p *probe, interpreter, script string, env ...string) {
	settings := tc.Value(json.Marshal(struct {
		Endpoint, User, Password, WriteKey string
		Keys                               []string
		Start, Lease, TTL                  int64
	}{p.endpoint, p.user, password, p.writeKey(), []string{firstKey, secondKey}, p.start, int64(p.lease), leaseSeconds}))(p.T)
	cmd := bounds.Prepare(p.T, interpreter, filepath.Join("testdata", script), string(settings))
	cmd.Cmd.Env = append(cmd.Cmd.Env, env...)
	cmd.Start()
	p.write = func() { cmd.Type("") }
	p.all = func() (reports []report) {
		for _, line := range completeLines(cmd.Stdout()) {
			reports = append(reports, tc.Parse[report](p.T, line))
		}
		return reports
	}
	p.watchOver(cmd)
}

func startPython(p *probe) { runScript(p, debianPython, "probe.py") }

func startNPM(p *probe) {
	read := func(name string) []byte {
		return tc.Value(os.ReadFile(filepath.Join("../applications/testdata/npm", name)))(p.T)
	}
	dir := tc.Value(install.Cached("npm-etcd3", install.NPM{Package: read("package.json"), Lock: read("package-lock.json")}))(p.T)
	runScript(p, "node", "probe.js", "NODE_PATH="+filepath.Join(dir, "node_modules"))
}

// startOldEtcdctl uses the interactive mode, which puts both watches on one stream.
func startOldEtcdctl(p *probe) {
	if version := bounds.Run(p.T, oldEtcdctl, "version").Text(); !strings.Contains(version, "version: 3.4.") {
		p.T.Fatalf("%s is not from etcd 3.4, as in Debian 12's etcd-client: %s", oldEtcdctl, version)
	}
	etcdctl := func(args ...string) *tc.Command {
		if p.user != "" {
			args = append(args, "--user="+p.user+":"+password)
		}
		return bounds.Run(p.T, oldEtcdctl, append(args, "--endpoints="+p.endpoint, "--dial-timeout=30s", "--command-timeout=20s")...)
	}
	keys := []string{firstKey, secondKey}
	watch, keepAlive := etcdctl("watch", "--interactive", "--write-out=json"), etcdctl("lease", "keep-alive", fmt.Sprintf("%x", p.lease))
	for _, key := range keys {
		watch.Type(fmt.Sprintf("watch --rev=%d %s", p.start, key))
	}
	var put *tc.Command
	p.write = func() { put = etcdctl("put", p.writeKey(), "v") }
	p.all = func() (reports []report) {
		for _, line := range completeLines(watch.Stdout()) {
			for _, e := range tc.Parse[struct{ Events []*mvccpb.Event }](p.T, line).Events {
				reports = append(reports, report{delivered, string(e.Kv.Key), string(e.Kv.Value)})
			}
		}
		// The message names no key. The first key is the one that is lost alone.
		open := keys
		for _, line := range completeLines(watch.Stderr()) {
			if strings.HasPrefix(line, "watch was canceled") && len(open) > 0 {
				reports, open = append(reports, report{ended, open[0], line}), open[1:]
			}
		}
		for range strings.Count(keepAlive.Stdout(), "keepalived") {
			reports = append(reports, report{Kind: renewed, Subject: lease})
		}
		if keepAlive.Done() && strings.Contains(keepAlive.Stdout(), "expired or revoked") {
			reports = append(reports, report{ended, lease, "expired or revoked"})
		}
		switch {
		case put == nil || !put.Done():
		case put.Wait() == 0:
			reports = append(reports, report{Kind: written})
		default:
			_, reason, _ := strings.Cut(put.Stderr(), "Error: ") // which follows a line for each attempt
			reports = append(reports, report{Kind: refused, Text: reason})
		}
		return reports
	}
	p.watchOver(watch)
}
