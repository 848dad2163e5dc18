// Package etcdbin provides the programs the tests start: the real etcd server and etcdctl, built
// from the module versions pinned in this module's go.mod, and braid itself, built from the
// repository around it.
//
// It is not a downloader: what go build needs comes through the ordinary module cache. Binaries
// land in Dir and are shared by all test programs and runs; etcd's are named with their version
// and never rebuilt, braid is built once by each test program.
package etcdbin

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
)

// Version is the etcd release that braid is compared with.
const Version = "3.7.5"

// Dir is where binaries are kept: $BRAID_TESTS_CACHE, else braid-tests in the user's cache
// directory.
func Dir() (string, error) {
	if dir := os.Getenv("BRAID_TESTS_CACHE"); dir != "" {
		return dir, os.MkdirAll(dir, 0o755)
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("no cache directory for test binaries (set BRAID_TESTS_CACHE): %w", err)
	}
	dir := filepath.Join(cache, "braid-tests")
	return dir, os.MkdirAll(dir, 0o755)
}

// Etcd returns the path of the etcd server: $ETCD_BIN if set, else built when it is not there yet.
func Etcd() (string, error) {
	return cached("ETCD_BIN", "etcd", "go.etcd.io/etcd/server/v3")
}

// Etcdctl returns the path of etcdctl: $ETCDCTL_BIN if set, else built when it is not there yet.
func Etcdctl() (string, error) {
	return cached("ETCDCTL_BIN", "etcdctl", "go.etcd.io/etcd/etcdctl/v3")
}

// Braid returns the path of the binary under test: $BRAID_BIN if set, else built from cmd/braid of
// the repository this module lies in.
func Braid() (string, error) {
	if path := os.Getenv("BRAID_BIN"); path != "" {
		return filepath.Abs(path)
	}
	return buildBraid()
}

var buildBraid = sync.OnceValues(func() (string, error) {
	dir, err := Dir()
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "braid")
	return path, BuildBraid(repositoryDir(), path)
})

// RecordingBraid returns the path of a braid whose nodes record the committed order: $BRAID_RECORDING_BIN if set, else
// built from the repository. The overlay only adds files, so the build reuses the compiled dependencies.
func RecordingBraid() (string, error) {
	if path := os.Getenv("BRAID_RECORDING_BIN"); path != "" {
		return filepath.Abs(path)
	}
	return buildRecordingBraid()
}

var buildRecordingBraid = sync.OnceValues(func() (string, error) {
	dir, err := Dir()
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "braid-recording")
	return path, build(shippingGo(), repositoryDir(), path, "./cmd/braid", "-overlay=cmd/internal/testonly/orderlog/testdata/overlay/overlay.json")
})

// BuildBraid builds the braid of a source tree with the settings of the binary that ships.
func BuildBraid(source, path string) error {
	return build(shippingGo(), source, path, "./cmd/braid")
}

func shippingGo() string { return filepath.Join(repositoryDir(), "cmd", "dist", "go") }

func repositoryDir() string { return filepath.Join(moduleDir(), "..", "..") }

func cached(env, name, pkg string) (string, error) {
	if path := os.Getenv(env); path != "" {
		return filepath.Abs(path)
	}
	dir, err := Dir()
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, name+"-"+Version)
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	return path, build("go", moduleDir(), path, pkg)
}

// build writes to a private directory first: several tests or test programs may build at the same
// time, and a half-written binary must never be found under the final name.
func build(goCommand, dir, path, pkg string, flags ...string) error {
	private, err := os.MkdirTemp(filepath.Dir(path), ".build-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(private)
	tmp := filepath.Join(private, filepath.Base(path))
	// go build does not link again if its output is up to date, and otherwise replaces the file.
	// Without the link, the build only takes longer.
	_ = os.Link(path, tmp)
	cmd := exec.Command(goCommand, slices.Concat([]string{"build", "-o", tmp}, flags, []string{pkg})...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("building %s: %w\n%s", pkg, err, out)
	}
	return os.Rename(tmp, path)
}

// moduleDir is the folder of this module's go.mod, known from where this file was compiled.
func moduleDir() string {
	_, file, _, _ := runtime.Caller(0)
	if !filepath.IsAbs(file) { // built with -trimpath
		if mod, err := exec.Command("go", "env", "GOMOD").Output(); err == nil {
			return filepath.Dir(string(mod))
		}
	}
	return filepath.Dir(filepath.Dir(file))
}
