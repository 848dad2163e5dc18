//go:build !race

package restore

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strconv"
	"testing"

	"braid/mvcc"
	"braid/region/regionpb"
)

// TestMemory writes leased keys in no order, as a snapshot has them. It runs in a process of its own, for the peak.
func TestMemory(t *testing.T) {
	const child, peakMiB = "BRAID_TEST_RESTORE_KEYS", 300
	if os.Getenv(child) == "" {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestMemory$", "-test.v")
		cmd.Env = append(os.Environ(), child+"=300000", "GOMAXPROCS=2")
		out, err := cmd.CombinedOutput()
		if t.Logf("%s", out); err != nil {
			t.Fatal(err)
		}
		return
	}
	keys, err := strconv.Atoi(os.Getenv(child))
	check(t, err)
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, 1<<10)
	err = new(Result).fill(t.TempDir(), Options{}, func(w *writer) error {
		for i := range mvcc.Revision(keys) {
			_, _ = random.Read(value) // never fails
			if err := w.Key(&mvcc.Version{Key: fmt.Appendf(nil, "/%0128x", random.Uint64()), Value: value, Create: i + 2, Mod: i + 2, Version: 1, Lease: 1}); err != nil {
				return err
			}
		}
		return w.Lease(1, regionpb.LeaseRecord{TTL: 60})
	})
	check(t, err)
	status, err := os.ReadFile("/proc/self/status")
	check(t, err)
	kiB, err := strconv.Atoi(string(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(status)[1]))
	check(t, err)
	var heap runtime.MemStats
	runtime.ReadMemStats(&heap)
	if t.Logf("the peak is %d MiB, of which Go's heap has %d", kiB>>10, heap.HeapSys>>20); kiB>>10 > peakMiB {
		t.Errorf("want at most %d MiB", peakMiB)
	}
}
