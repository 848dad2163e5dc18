package etcdbin

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// OlderVersions are the newest releases of the earlier etcd lines that a standby can follow.
var OlderVersions = []string{"3.5.36", "3.6.17"}

// OlderEtcd returns the path of the etcd server of one of OlderVersions, built when it is not there yet.
func OlderEtcd(version string) (string, error) {
	return older("etcd", "go.etcd.io/etcd/server/v3", version)
}

// OlderEtcdutl is OlderEtcd for etcdutl.
func OlderEtcdutl(version string) (string, error) {
	return older("etcdutl", "go.etcd.io/etcd/etcdutl/v3", version)
}

// older builds in a module of its own, because a module can require only one version of etcd.
func older(name, pkg, version string) (string, error) {
	dir, err := Dir()
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, name+"-"+version)
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	module, err := os.MkdirTemp("", "etcd-"+version+"-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(module)
	for _, args := range [][]string{{"mod", "init", "etcdbuild"}, {"get", pkg + "@v" + version}} {
		cmd := exec.Command("go", args...)
		cmd.Dir = module
		if out, err := cmd.CombinedOutput(); err != nil {
			return "", fmt.Errorf("failed to resolve etcd %s: %w\n%s", version, err, out)
		}
	}
	return path, build("go", module, path, pkg)
}
