package s3server

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"sync"

	"braid/cmd/tests/install"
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
	dir, err := install.Cached("seaweedfs", install.Conda{"seaweedfs=" + version})
	if errors.Is(err, exec.ErrNotFound) {
		return "", ErrNotInstalled
	}
	return filepath.Join(dir, "bin", "weed"), err
})
