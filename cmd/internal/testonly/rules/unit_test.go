package rules

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// A node is ready only with a quorum. If its start job waits for that, the boot waits too, or a start timeout kills a
// node that its peers need.
func TestUnitDoesNotHoldUpBoot(t *testing.T) {
	unit, err := os.ReadFile(filepath.Join(root, "cmd/dist/debian/braid.service"))
	if err != nil {
		t.Fatal(err)
	}
	if m := regexp.MustCompile(`(?m)^(Type=(notify|forking|oneshot|dbus)|ExecStartPost=).*`).Find(unit); m != nil {
		t.Errorf("with %s, the start job waits for the node", m)
	}
}
