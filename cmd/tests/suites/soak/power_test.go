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
	o := braidRound(t, 2)
	o.serverFlags = []string{"--unsafe-no-fsync"}
	checked, err := runRound(t.Context(), o, fault.PowerCutWrites)
	switch {
	case err == nil:
		t.Fatalf("no loss was found: %v", checked)
	case checked.violations > 0:
		t.Log("the checkers found the loss")
	case strings.Contains(err.Error(), "wal: damage"):
		t.Log("a node refuses its damaged WAL")
	default:
		t.Fatal(err)
	}
}
