package mounttest

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
)

const childEnv = "BRAID_TEST_MOUNT_NAMESPACE"

// Namespace is a private mount namespace. Its mounts last until the end of the test.
type Namespace struct{ t *testing.T }

// Run runs the body of a top-level test in a child process with a Namespace. It skips the test where the system
// does not allow that.
func Run(t *testing.T, body func(Namespace)) {
	if os.Getenv(childEnv) == t.Name() {
		body(Namespace{t})
		return
	}
	var out bytes.Buffer
	cmd := exec.Command("/proc/self/exe", "-test.v", "-test.timeout=3m", "-test.run=^"+t.Name()+"$")
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), childEnv+"="+t.Name()), &out, &out
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
	}
	if err := cmd.Start(); err != nil {
		t.Skipf("failed to create a mount namespace: %v", err)
	}
	if err := cmd.Wait(); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}
	if bytes.Contains(out.Bytes(), []byte("--- SKIP")) {
		t.Skip(&out)
	}
}

// Tmpfs mounts an empty file system with a capacity in bytes.
func (n Namespace) Tmpfs(dir string, capacity int) {
	n.mounted(dir, syscall.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprint("size=", capacity)))
}

// Bind makes a directory a mount point with the same content and device.
func (n Namespace) Bind(dir string) { n.mounted(dir, syscall.Mount(dir, dir, "", syscall.MS_BIND, "")) }

func (n Namespace) mounted(dir string, err error) {
	if errors.Is(err, os.ErrPermission) {
		n.t.Skipf("failed to mount %s: %v", dir, err)
	} else if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			n.t.Error(err)
		}
	})
}
