package netns

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestNewAfterClose(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs namespaces, which only root can create")
	}
	if out, err := exec.Command("unshare", "--net", "ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
		t.Skipf("needs namespaces, and failed to create one: %v: %s", err, out)
	}
	first, err := New(1)
	if err != nil {
		t.Fatal(err)
	}
	// An open file keeps the namespace, as a slow removal does.
	held, err := os.Open(filepath.Join("/run/netns", first.name(0)))
	if err != nil {
		t.Fatal(err, first.Close())
	}
	defer held.Close()
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	second, err := New(1)
	if err != nil {
		t.Fatal(err)
	}
	if err := second.Close(); err != nil {
		t.Error(err)
	}
}
