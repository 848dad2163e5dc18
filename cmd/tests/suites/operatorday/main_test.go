// Package operatorday takes a source, its standby and its continuous backup through a random day; see README.md.
package operatorday

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	tc "braid/cmd/tests/testcluster"
)

var (
	seed    = flag.Uint64("seed", 1, "seed of the day")
	decks   = flag.Int("decks", 1, "length of the day; each deck has every kind of step")
	members = flag.Int("members", 1, "members of the source and of the standby")
	keys    = flag.Int("keys", 30_000, "keys in a large deletion")
	leases  = flag.Int("leases", 2000, "leases that are granted at once")
	points  = flag.Int("points", 6, "points to restore one by one, or 0 for all")
)

// timeout bounds every wait. It detects hangs and does not measure speed.
const timeout = 90 * time.Second

var bounds = tc.Bounds{Timeout: timeout, Interval: 100 * time.Millisecond, Command: timeout}

const namespaceEnv = "BRAID_TEST_MOUNT_NAMESPACE"

// noNamespace says why the tests cannot mount.
var noNamespace error

// TestMain repeats the program in a private mount namespace, which needs no privileges and ends with it.
func TestMain(m *testing.M) {
	if os.Getenv(namespaceEnv) == "" {
		cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), namespaceEnv+"=1"), os.Stdout, os.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{
			Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS,
			UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
			GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
			Pdeathsig:   syscall.SIGKILL,
		}
		if noNamespace = cmd.Start(); noNamespace == nil {
			if err := cmd.Wait(); err != nil {
				fmt.Println(err)
				os.Exit(1)
			}
			return
		}
	}
	m.Run()
}
