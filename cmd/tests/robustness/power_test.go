package main

import (
	"bytes"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"braid/cmd/tests/fault"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var testPowerCuts = flag.Bool("power-cuts", false, "run the tests of power cuts, which need root")

func needPowerCuts(t *testing.T) {
	if !*testPowerCuts {
		t.Skip("needs -power-cuts")
	}
}

func TestPowerCutLosesOnlyUnsyncedWrites(t *testing.T) {
	needPowerCuts(t)
	disk := tc.Value(proc.NewDisk(t.TempDir()))(t)
	t.Cleanup(func() { tc.Must(t, disk.Unmount()) })
	// Direct I/O needs aligned memory.
	page := tc.Value(syscall.Mmap(-1, 0, os.Getpagesize(), syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE))(t)
	defer func() { tc.Must(t, syscall.Munmap(page)) }()
	for name, mode := range map[string]int{"buffered": 0, "direct": syscall.O_DIRECT} {
		path := filepath.Join(disk.Dir, name)
		f := tc.Value(os.OpenFile(path, os.O_CREATE|os.O_WRONLY|mode, 0o600))(t)
		copy(page, "synced")
		_, err := f.WriteAt(page, 0)
		tc.Must(t, errors.Join(err, f.Sync()))
		copy(page, "unsynced")
		_, err = f.WriteAt(page, 0)
		tc.Must(t, errors.Join(err, f.Close()))
		tc.Must(t, disk.CutPower())
		if got := tc.Value(os.ReadFile(path))(t); !bytes.HasPrefix(got, []byte("synced")) {
			t.Errorf("after the power cut, the %s file begins with %.8q", name, got)
		}
	}
}

// A cluster that does not sync must fail, or the rounds would prove nothing.
func TestPowerCutsCatchMissingSyncs(t *testing.T) {
	needPowerCuts(t)
	result, err := RunRound(t.Context(), RoundConfig{
		Bin: tc.Braid(t), Regions: true, Seed: 2, Fault: fault.PowerCutWrites, Args: []string{"--unsafe-no-fsync"}, AnySpeed: true, Dir: t.TempDir(),
	})
	switch {
	case err != nil && strings.Contains(err.Error(), "wal: damage"):
		t.Log("a node refuses its damaged WAL")
	case err != nil:
		t.Fatal(err)
	case len(result.Violations) == 0:
		t.Fatalf("no loss was found: %s", result.Line())
	default:
		t.Logf("%.300s", strings.Join(result.Violations, "\n"))
	}
}
