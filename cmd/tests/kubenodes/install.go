//go:build linux

package kubenodes

import (
	"context"
	"os/exec"
	"path/filepath"

	"braid/cmd/tests/install"
)

// KubernetesVersion is the release that the nodes run.
const KubernetesVersion = "1.34.3"

// tools are the paths of what a cluster is made from.
type tools struct {
	debian   string   // the machines' root file system
	programs string   // Kubernetes, CoreDNS and Helm
	images   []string // archives that every node loads
}

// Programs returns the directory with Kubernetes' programs and helm, and installs them from conda-forge if needed.
func Programs() (string, error) {
	dir, err := install.Cached("kubernetes", install.Conda{
		"kubernetes-node=" + KubernetesVersion, "kubernetes-server=" + KubernetesVersion, "kubernetes-client=" + KubernetesVersion,
		"coredns", "kubernetes-helm"})
	return filepath.Join(dir, "bin"), err
}

// debianRoot returns the machines' root file system, and installs it if needed.
func debianRoot(ctx context.Context) (string, error) {
	dir, err := install.Cached("debian-12", install.Func(func(dir string) error {
		script, err := scripts.ReadFile("debian.sh")
		if err != nil {
			return err
		}
		_, err = Output(exec.CommandContext(ctx, "unshare", "--mount", "--pid", "--mount-proc", "--fork", "--kill-child",
			"bash", "-c", string(script), "debian.sh", filepath.Join(dir, "root")))
		return err
	}))
	return filepath.Join(dir, "root"), err
}

func installTools(ctx context.Context) (t tools, err error) {
	t.programs, err = Programs()
	if err != nil {
		return t, err
	}
	t.debian, err = debianRoot(ctx)
	if err != nil {
		return t, err
	}
	images := install.Func(func(dir string) error { return t.writeImages(ctx, dir) })
	dir, err := install.Cached("images-"+KubernetesVersion+"-"+imagesRevision, images)
	if err != nil {
		return t, err
	}
	t.images, err = filepath.Glob(filepath.Join(dir, "*.tar"))
	return t, err
}
