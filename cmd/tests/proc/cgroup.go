package proc

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// OwnCgroup returns the directory of this process's CPU cgroup, and assumes the usual mount points.
// Where version 1 has the controller, version 2 lacks it.
func OwnCgroup() (string, error) {
	groups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return "", err
	}
	var unified string
	for line := range strings.Lines(string(groups)) {
		switch f := strings.SplitN(strings.TrimSpace(line), ":", 3); {
		case len(f) != 3:
		case slices.Contains(strings.Split(f[1], ","), "cpu"):
			return filepath.Join("/sys/fs/cgroup/cpu", f[2]), nil
		case f[0] == "0":
			unified = filepath.Join("/sys/fs/cgroup", f[2])
		}
	}
	if unified == "" {
		return "", errors.New("this process has no CPU cgroup")
	}
	return unified, nil
}
