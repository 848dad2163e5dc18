package continuous

import (
	"os"
	"path/filepath"

	"go.uber.org/zap"

	"braid/internal/extsort"
)

// DefaultStateDir returns the first writable directory among those that outlast a reboot. A container may have none,
// and gets the temporary directory.
func DefaultStateDir(log *zap.Logger) string {
	var dirs []string
	if state := os.Getenv("XDG_STATE_HOME"); filepath.IsAbs(state) {
		dirs = append(dirs, filepath.Join(state, "braid"))
	}
	if home := os.Getenv("HOME"); filepath.IsAbs(home) && isDir(home) {
		dirs = append(dirs, filepath.Join(home, ".local", "state", "braid"))
	}
	for _, dir := range dirs {
		err := os.MkdirAll(dir, 0o700)
		if err == nil && writable(dir) {
			return dir
		}
	}
	if writable("/var/tmp") {
		return "/var/tmp"
	}
	log.Warn("found no directory that outlasts a reboot; pass --work-dir, so that the next run notices a missing repository and keeps changes that are not stored")
	return os.TempDir()
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

func writable(dir string) bool {
	probe, err := extsort.TempFile(dir)
	return err == nil && probe.Close() == nil
}
