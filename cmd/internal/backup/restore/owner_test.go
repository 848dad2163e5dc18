package restore

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// The owner of the parent can replace the new directory while root restores into it.
func TestNewOwnerGetsNothingThroughALink(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	const service = 54321 // an id without an account
	for _, target := range []string{"../outside", "sibling"} {
		parent := filepath.Join(t.TempDir(), "service")
		dir, private := filepath.Join(parent, "data"), filepath.Join(parent, target)
		if err := errors.Join(os.Mkdir(parent, 0o700), os.Chown(parent, service, service), os.Mkdir(private, 0o700)); err != nil {
			t.Fatal(err)
		}
		_, refusal := run(dir, func() (*Result, error) {
			if err := errors.Join(os.Rename(dir, dir+".moved"), os.Symlink(target, dir)); err != nil {
				t.Fatal(err)
			}
			return &Result{}, nil
		})
		var info syscall.Stat_t
		if err := syscall.Stat(private, &info); err != nil {
			t.Fatal(err)
		}
		if refusal == nil || info.Uid != 0 {
			t.Errorf("%s belongs to %d, and the restore returned %v", target, info.Uid, refusal)
		}
	}
}
