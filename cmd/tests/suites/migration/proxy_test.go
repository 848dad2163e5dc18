package migration

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const runbook = "../../../../docs/operations/migration.md"

// proxy is HAProxy with the runbook's configuration and script, at other addresses and paths.
type proxy struct {
	addr, script string
}

func startProxy(t *testing.T, dir string, etcd, braid *store) *proxy {
	addrs, err := proc.FreeAddrs(1)
	tc.Must(t, err)
	p := &proxy{addr: addrs[0], script: filepath.Join(dir, "switch-store")}
	pairs := []string{"10.0.0.9:2379", p.addr, "/etc/haproxy", dir, "/run/haproxy", dir}
	for i := range etcd.Nodes {
		pairs = append(pairs, fmt.Sprintf("10.0.0.%d:2379", i+1), etcd.Nodes[i].Client, fmt.Sprintf("10.0.0.%d:2479", i+1), braid.Nodes[i].Client)
	}
	local, config := strings.NewReplacer(pairs...), filepath.Join(dir, "haproxy.cfg")
	text := local.Replace(runbookBlock(t, "global\n"))
	if strings.Contains(text, "10.0.0.") {
		t.Fatalf("the runbook has an address that the test does not replace:\n%s", text)
	}
	tc.Must(t, os.WriteFile(config, []byte(text), 0o600))
	tc.Must(t, os.WriteFile(p.script, []byte(local.Replace(runbookBlock(t, "#!/bin/sh"))), 0o700))
	tc.Must(t, os.WriteFile(filepath.Join(dir, "store.map"), []byte("active etcd\n"), 0o600))
	program, err := proc.StartProgram(exec.Command("haproxy", "-db", "-f", config), filepath.Join(dir, "haproxy.log"))
	tc.Must(t, err)
	t.Cleanup(func() { tc.Must(t, program.Stop()) })
	bounds().Eventually(t, "HAProxy", func(ctx context.Context) error {
		tc.Must(t, program.Alive())
		return exec.CommandContext(ctx, p.script, "etcd").Run()
	})
	return p
}

// switchTo returns the shell command that moves all clients to a backend.
func (p *proxy) switchTo(backend string) string {
	return "'" + strings.ReplaceAll(p.script, "'", `'\''`) + "' " + backend
}

// runbookBlock returns the runbook's code block that begins with start.
func runbookBlock(t *testing.T, start string) string {
	text, err := os.ReadFile(runbook)
	tc.Must(t, err)
	for block := range strings.SplitSeq(string(text), "```") {
		if _, code, _ := strings.Cut(block, "\n"); strings.HasPrefix(code, start) {
			return code
		}
	}
	t.Fatalf("%s has no code block that begins with %q", runbook, start)
	return ""
}
