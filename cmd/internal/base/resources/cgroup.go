package resources

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// ErrNoCgroup means that this process has no visible cgroup for a controller.
var ErrNoCgroup = errors.New("no cgroup is mounted")

// CgroupDir returns the directory of this process's cgroup for a controller, such as "cpu".
func CgroupDir(controller string) (string, error) {
	mount, rel, err := findCgroup(os.DirFS("/"), controller)
	return filepath.Join(mount, rel), err
}

// readOptional returns "" for a file that does not exist.
func readOptional(root fs.FS, path ...string) (string, error) {
	data, err := fs.ReadFile(root, strings.TrimPrefix(filepath.Join(path...), "/"))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return strings.TrimSpace(string(data)), err
}

var mountEscapes = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

// findCgroup prefers a version 1 hierarchy: where there is one, version 2 lacks the controller.
func findCgroup(root fs.FS, controller string) (mountPoint, rel string, err error) {
	groups, err := readOptional(root, "proc/self/cgroup")
	if err != nil {
		return "", "", err
	}
	mounts, err := readOptional(root, "proc/self/mountinfo")
	if err != nil {
		return "", "", err
	}
	controls := func(list string) bool { return slices.Contains(strings.Split(list, ","), controller) }
	var kind, path string
	for line := range strings.Lines(groups) {
		switch f := strings.SplitN(strings.TrimSpace(line), ":", 3); {
		case len(f) != 3:
		case controls(f[1]):
			kind, path = "cgroup", f[2]
		case f[0] == "0" && kind == "":
			kind, path = "cgroup2", f[2]
		}
	}
	for line := range strings.Lines(mounts) {
		head, tail, _ := strings.Cut(line, " - ")
		mount, system := strings.Fields(head), strings.Fields(tail)
		if len(mount) < 5 || len(system) < 3 || system[0] != kind || kind == "cgroup" && !controls(system[2]) {
			continue
		}
		if rel, err := filepath.Rel(mountEscapes.Replace(mount[3]), path); err == nil && filepath.IsLocal(rel) {
			return mountEscapes.Replace(mount[4]), rel, nil
		}
	}
	return "", "", fmt.Errorf("%w for the %s controller", ErrNoCgroup, controller)
}

// cgroupLimit returns the lowest limit of this process's cgroup and its visible ancestors, or +Inf.
// Each setting lists the files that together hold a value and, optionally, its divisor.
func cgroupLimit(root fs.FS, controller string, settings ...[]string) (float64, error) {
	lowest := math.Inf(1)
	mount, rel, err := findCgroup(root, controller)
	if errors.Is(err, ErrNoCgroup) {
		return lowest, nil
	} else if err != nil {
		return lowest, err
	}
	for ; ; rel = filepath.Dir(rel) {
		for _, files := range settings {
			limit, readErr := readLimit(root, filepath.Join(mount, rel), files)
			if err = errors.Join(err, readErr); limit > 0 {
				lowest = min(lowest, limit)
			}
		}
		if rel == "." {
			return lowest, err
		}
	}
}

// readLimit returns 0 if there is no limit.
func readLimit(root fs.FS, dir string, files []string) (limit float64, _ error) {
	for _, file := range files {
		text, err := readOptional(root, dir, file)
		if err != nil || text == "" || text == "-1" || strings.HasPrefix(text, "max") {
			return 0, err
		}
		for field := range strings.FieldsSeq(text) {
			n, err := strconv.ParseUint(field, 10, 64)
			if err != nil {
				return 0, fmt.Errorf("%s: %w", filepath.Join(dir, file), err)
			}
			if limit == 0 {
				limit = float64(n)
			} else {
				limit /= float64(n)
			}
		}
	}
	return limit, nil
}

func cgroupMemory(root fs.FS) (float64, error) {
	return cgroupLimit(root, "memory", []string{"memory.max"}, []string{"memory.high"}, []string{"memory.limit_in_bytes"})
}

func cgroupCPUs(root fs.FS) (float64, error) {
	return cgroupLimit(root, "cpu", []string{"cpu.max"}, []string{"cpu.cfs_quota_us", "cpu.cfs_period_us"})
}
