package main

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/resources/heaptuner"
	"braid/cmd/internal/tools/bench/compare"
)

var usualSystems = []string{compare.Multi, compare.Single, compare.Before, compare.Etcd}

// systemFlags choose the systems of `braid bench compare` and `braid bench scale`.
type systemFlags struct {
	systems             []string
	braid, etcd, before string // binaries
}

// resolve finds the systems' binaries. Without --systems, it takes those of the defaults that have one.
func (f *systemFlags) resolve(defaults []string) (systems []compare.System, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("cannot find this program: %w", err)
	}
	braid := cmp.Or(f.braid, self)
	binaries := map[string]string{compare.Multi: braid, compare.Single: braid, compare.Before: f.before, compare.Etcd: f.etcd, compare.Tuned: f.etcd}
	names := f.systems
	if len(names) == 0 {
		names = slices.DeleteFunc(slices.Clone(defaults), func(name string) bool { return binaries[name] == "" })
	}
	for i, name := range names {
		binary, known := binaries[name]
		switch {
		case !known:
			return nil, &config.UsageError{Msg: fmt.Sprintf("unknown system %q; choose multi, single, before or etcd", name)}
		case slices.Contains(names[:i], name):
			return nil, &config.UsageError{Msg: fmt.Sprintf("--systems names %q twice", name)}
		case binary == "":
			return nil, &config.UsageError{Msg: fmt.Sprintf("--systems names %s: set --%s to its binary", name, strings.TrimSuffix(name, "-tuned"))}
		}
		sys := compare.System{Name: name}
		sys.Binary, err = findBinary(binary)
		if err != nil {
			return nil, &config.UsageError{Msg: fmt.Sprintf("the binary of %s: %v", name, err)}
		}
		if name == compare.Tuned {
			sys.TimerSlack = config.Default().TimerSlack
			sys.Env = []string{"GOGC=" + cmp.Or(os.Getenv("GOGC"), strconv.Itoa(heaptuner.BusyGCPercent))}
		}
		systems = append(systems, sys)
	}
	return systems, nil
}

// findBinary returns the absolute path of a program. It looks for a bare name in the working directory, then in PATH.
func findBinary(name string) (string, error) {
	if info, err := os.Stat(name); err != nil || info.IsDir() {
		if name, err = exec.LookPath(name); err != nil {
			return "", err
		}
	}
	return filepath.Abs(name)
}
