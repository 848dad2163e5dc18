//go:build linux

package testcluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// MemoryCgroup creates a child of this process's cgroup with a memory limit, and returns a command prefix that enters
// it. The child is removed when the test ends, after the cleanups that are registered later.
func (b Bounds) MemoryCgroup(t *testing.T, limit int64) []string {
	groups, err := os.ReadFile("/proc/self/cgroup")
	Must(t, err)
	mount, control := "/sys/fs/cgroup/memory", "memory.limit_in_bytes"
	_, own, v1 := strings.Cut(string(groups), ":memory:")
	if !v1 {
		mount, control = "/sys/fs/cgroup", "memory.max"
		_, own, _ = strings.Cut(string(groups), "0::")
	}
	own, _, _ = strings.Cut(own, "\n")
	parent := filepath.Join(mount, own)
	dir, err := os.MkdirTemp(parent, "braid-test-")
	Must(t, err)
	t.Cleanup(func() {
		if err := b.Retry(context.Background(), func(context.Context) error { return os.Remove(dir) }); err != nil {
			t.Error(err)
		}
	})
	if err := os.WriteFile(filepath.Join(dir, control), fmt.Append(nil, limit), 0); err != nil {
		t.Fatalf("children of %s have no memory controller: %v", parent, err)
	}
	return []string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, dir}
}
