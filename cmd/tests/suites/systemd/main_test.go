// Package systemd tests the Debian package under a real systemd, in containers.
package systemd

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/install"
	tc "braid/cmd/tests/testcluster"
)

const repo = "../../../.."

var enable = flag.Bool("enable", false, "run the tests, which need root and the package that make dist builds")

// interrupted ends at a signal. Commands then fail, so that the tests remove their containers.
var interrupted context.Context

func TestMain(m *testing.M) {
	var stop func()
	interrupted, stop = signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	m.Run()
}

// onMachine runs a command outside the containers.
func onMachine(args ...string) error {
	cmd := exec.CommandContext(interrupted, args[0], args[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%q: %w\n%s", args, err, out)
	}
	return nil
}

var debian = sync.OnceValues(func() (string, error) {
	dir, err := install.Cached("systemd-debian", install.Func(func(dir string) error {
		return onMachine("./bootstrap", filepath.Join(dir, "root"))
	}))
	return filepath.Join(dir, "root"), err
})

func currentPackage() (string, error) {
	found, err := filepath.Glob(repo + "/bin/dist/braid_*_" + runtime.GOARCH + ".deb")
	if err != nil || len(found) != 1 {
		return "", fmt.Errorf("bin/dist has the packages %q (%v), want one: run make systemd", found, err)
	}
	return found[0], nil
}

// releasedPackage is the newest release's package, built by that release's own scripts.
var releasedPackage = sync.OnceValues(func() (string, error) {
	releases, err := etcdbin.Releases()
	if err != nil {
		return "", err
	}
	commit := releases[len(releases)-1].Commit
	name := "braid_" + commit + "_" + runtime.GOARCH + ".deb"
	dir, err := install.Cached(name, install.Func(func(dir string) error {
		return onMachine("bash", "-euo", "pipefail", "-c", `
			work=$(mktemp -d "$3.XXXXXX")
			trap 'rm -rf "$work"' EXIT
			git -C "$0" archive "$1" | tar -x -C "$work"
			env -u MAKEFLAGS -u VERSION make -C "$work" dist COMMIT="$1" PLATFORMS="linux/$2"
			mv "$work"/bin/dist/*.deb "$3"`, repo, commit, runtime.GOARCH, filepath.Join(dir, name))
	}))
	return filepath.Join(dir, name), err
})

// manual returns the only block of commands or settings on the installation page that contains a text.
func manual(t *testing.T, text string) string {
	t.Helper()
	page, err := os.ReadFile(repo + "/docs/operations/install.md")
	tc.Must(t, err)
	var found []string
	for i, part := range strings.Split(string(page), "```") {
		if _, block, _ := strings.Cut(part, "\n"); i%2 == 1 && strings.Contains(block, text) {
			found = append(found, block)
		}
	}
	if len(found) != 1 {
		t.Fatalf("the installation page has %d blocks with %q, want one", len(found), text)
	}
	return found[0]
}
