// Package install puts other projects' programs into the tests' cache, from conda-forge, Debian and npm.
package install

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"braid/cmd/tests/etcdbin"
)

// Source is a set of packages from one registry, or a Func.
type Source interface {
	// pins changes whenever the packages do.
	pins() string
	install(dir string) error
}

// Cached returns a directory that holds the sources, and installs them in order unless an earlier call has.
// If an installer is missing, the error is exec.ErrNotFound.
func Cached(name string, sources ...Source) (string, error) {
	cache, err := etcdbin.Dir()
	if err != nil {
		return "", err
	}
	return cachedIn(cache, name, sources)
}

// publicCache replaces root's cache, whose parent directories are private.
const publicCache = "/var/cache/braid-tests"

// Public is Cached for programs that root must run as another user.
func Public(name string, sources ...Source) (string, error) {
	if os.Geteuid() != 0 {
		return Cached(name, sources...)
	}
	err := os.MkdirAll(publicCache, 0o755)
	if err != nil {
		return "", err
	}
	return cachedIn(publicCache, name, sources)
}

func cachedIn(cache, name string, sources []Source) (string, error) {
	hash := sha256.New()
	for _, source := range sources {
		fmt.Fprintln(hash, source.pins())
	}
	dir, err := filepath.Abs(filepath.Join(cache, fmt.Sprintf("%s-%.4x", name, hash.Sum(nil))))
	if err != nil {
		return "", err
	}
	err = installOnce(dir, sources)
	if err != nil {
		return "", fmt.Errorf("failed to install %s: %w", name, err)
	}
	return dir, nil
}

// installOnce works in place, because a conda environment cannot be renamed.
func installOnce(dir string, sources []Source) error {
	// Test programs may run at the same time.
	lock, err := os.Create(dir + ".lock")
	if err != nil {
		return err
	}
	defer lock.Close()
	err = syscall.Flock(int(lock.Fd()), syscall.LOCK_EX)
	if err != nil {
		return err
	}
	done := filepath.Join(dir, "installed")
	if _, err := os.Stat(done); err == nil {
		return nil
	}
	err = os.RemoveAll(dir)
	if err != nil {
		return err
	}
	fmt.Fprintln(os.Stderr, "installing", dir)
	for _, source := range sources {
		err = source.install(dir)
		if err != nil {
			return err
		}
	}
	return os.WriteFile(done, nil, 0o644)
}

// run executes an installer in dir. It ends with the test program.
func run(dir, program string, args ...string) error {
	cmd := exec.Command(program, args...)
	cmd.Dir = dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w\n%s", program, err, out)
	}
	return nil
}
