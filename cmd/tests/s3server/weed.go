package s3server

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"

	"braid/cmd/tests/etcdbin"
)

// version is the SeaweedFS release that is installed if there is none.
const version = "4.18"

// ErrNotInstalled reports that there is no SeaweedFS and no way to install it.
var ErrNotInstalled = errors.New("SeaweedFS is not installed: set WEED_BIN, or put weed or micromamba on PATH")

var weed = sync.OnceValues(func() (string, error) {
	if path := os.Getenv("WEED_BIN"); path != "" {
		return filepath.Abs(path)
	}
	if path, err := exec.LookPath("weed"); err == nil {
		return path, nil
	}
	cache, err := etcdbin.Dir()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(cache, "seaweedfs-"+version)
	return filepath.Join(dir, "bin", "weed"), install(dir)
})

func install(dir string) error {
	// Test programs may run at the same time.
	lock, err := os.Create(dir + ".lock")
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return err
	}
	done := filepath.Join(dir, "installed")
	if _, err := os.Stat(done); err == nil {
		return nil
	}
	micromamba, err := exec.LookPath("micromamba")
	if err != nil {
		return ErrNotInstalled
	}
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	if out, err := exec.Command(micromamba, "create", "-y", "-p", dir, "-c", "conda-forge", "seaweedfs="+version).CombinedOutput(); err != nil {
		return fmt.Errorf("failed to install SeaweedFS: %w\n%s", err, out)
	}
	return os.WriteFile(done, nil, 0o644)
}
