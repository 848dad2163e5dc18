//go:build linux

package kubenodes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"braid/cmd/tests/etcdbin"
)

// KubernetesVersion is the release that the nodes run.
const KubernetesVersion = "1.34.3"

// tools are the paths of what a cluster is made from.
type tools struct {
	debian   string   // the machines' root file system
	programs string   // Kubernetes, CoreDNS and Helm
	images   []string // archives that every node loads
}

// cached returns the path of an entry in the cache, which is $KUBENODES_CACHE or else the suites' common one. It
// calls fill unless an earlier call succeeded. Several processes may share the cache.
func cached(name string, fill func(path string) error) (_ string, err error) {
	dir := os.Getenv("KUBENODES_CACHE")
	if dir == "" {
		if dir, err = etcdbin.Dir(); err != nil {
			return "", err
		}
	}
	path, err := filepath.Abs(filepath.Join(dir, name))
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	lock, err := os.Create(path + ".lock")
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", err
	}
	if _, err := os.Stat(path + ".done"); !errors.Is(err, fs.ErrNotExist) {
		return path, err
	}
	if err := os.RemoveAll(path); err != nil {
		return "", err
	}
	if err := fill(path); err != nil {
		return "", fmt.Errorf("failed to install %s: %w", name, err)
	}
	return path, os.WriteFile(path+".done", nil, 0o644)
}

// Programs returns the directory with Kubernetes' programs and helm, and installs them from conda-forge if needed.
func Programs(ctx context.Context) (string, error) {
	dir, err := cached("kubernetes-"+KubernetesVersion, func(path string) error {
		_, err := Output(exec.CommandContext(ctx, "micromamba", "create", "-q", "-y", "-p", path, "-c", "conda-forge",
			"kubernetes-node="+KubernetesVersion, "kubernetes-server="+KubernetesVersion, "kubernetes-client="+KubernetesVersion,
			"coredns", "kubernetes-helm"))
		return err
	})
	return filepath.Join(dir, "bin"), err
}

func install(ctx context.Context) (t tools, err error) {
	if t.programs, err = Programs(ctx); err != nil {
		return t, err
	}
	t.debian, err = cached("debian-12", func(path string) error {
		script, err := scripts.ReadFile("debian.sh")
		if err != nil {
			return err
		}
		_, err = Output(exec.CommandContext(ctx, "unshare", "--mount", "--pid", "--mount-proc", "--fork", "--kill-child", "bash", "-c", string(script), "debian.sh", path))
		return err
	})
	if err != nil {
		return t, err
	}
	dir, err := cached("images-"+KubernetesVersion+"-"+imagesRevision, func(path string) error { return t.writeImages(ctx, path) })
	if err != nil {
		return t, err
	}
	t.images, err = filepath.Glob(filepath.Join(dir, "*.tar"))
	return t, err
}
