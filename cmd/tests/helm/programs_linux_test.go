package helm

import (
	"context"
	"flag"
	"os"
	"os/exec"
	"testing"

	"braid/cmd/tests/kubenodes"
)

// TestMain installs Helm in the cache, unless it is in the PATH.
func TestMain(m *testing.M) {
	flag.Parse()
	if _, err := exec.LookPath("helm"); err != nil && *enable {
		check(os.Setenv("PATH", os.Getenv("PATH")+":"+must(kubenodes.Programs(context.Background()))))
	}
	m.Run()
}
