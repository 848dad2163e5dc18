package helm

import (
	"flag"
	"os"
	"os/exec"
	"testing"

	"braid/cmd/tests/kubenodes"
	tc "braid/cmd/tests/testcluster"
)

// TestMain installs Helm in the cache, unless it is in the PATH.
func TestMain(m *testing.M) {
	flag.Parse()
	if _, err := exec.LookPath("helm"); err != nil && *enable {
		tc.Must(tc.Panic, os.Setenv("PATH", os.Getenv("PATH")+":"+tc.Value(kubenodes.Programs())(tc.Panic)))
	}
	m.Run()
}
