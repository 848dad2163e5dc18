package operatorday

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

// volume is a small disk. The backup reaches it through mountPoint, and the test always through device.
type volume struct {
	t                  *testing.T
	device, mountPoint string
	mounted, full      bool
}

func newVolume(t *testing.T) *volume {
	if noNamespace != nil {
		t.Skipf("failed to create a mount namespace: %v", noNamespace)
	}
	v := &volume{t: t, device: t.TempDir(), mountPoint: t.TempDir()}
	if err := syscall.Mount("tmpfs", v.device, "tmpfs", 0, "size=256m"); errors.Is(err, os.ErrPermission) {
		t.Skipf("failed to mount: %v", err)
	} else {
		tc.Must(t, err)
	}
	t.Cleanup(func() {
		v.setMounted(false)
		tc.Must(t, syscall.Unmount(v.device, syscall.MNT_DETACH))
	})
	v.setMounted(true)
	return v
}

func (v *volume) setMounted(mounted bool) {
	if mounted && !v.mounted {
		tc.Must(v.t, syscall.Mount(v.device, v.mountPoint, "", syscall.MS_BIND, ""))
	} else if v.mounted && !mounted {
		tc.Must(v.t, syscall.Unmount(v.mountPoint, syscall.MNT_DETACH))
	}
	v.mounted = mounted
}

// setFull takes all free space, as another program would, or returns it.
func (v *volume) setFull(full bool) {
	path := filepath.Join(v.device, "filler")
	if v.full = full; !full {
		tc.Must(v.t, os.RemoveAll(path))
		return
	}
	file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	tc.Must(v.t, err)
	defer file.Close()
	for block := make([]byte, 1<<20); err == nil; {
		_, err = file.Write(block)
	}
	if !errors.Is(err, syscall.ENOSPC) {
		v.t.Fatal(err)
	}
}
