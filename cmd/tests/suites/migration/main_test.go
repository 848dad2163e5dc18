// Package migration moves real clients under load from etcd to Braid. See README.md.
package migration

import (
	"flag"
	"os"
	"testing"
	"time"

	tc "braid/cmd/tests/testcluster"
)

var (
	enable      = flag.Bool("enable", false, "run the migrations, which need Kubernetes' programs, HAProxy, socat and Patroni")
	programs    = flag.String("programs", os.Getenv("KUBERNETES_PROGRAMS"), "directory with kube-apiserver and kube-controller-manager")
	mib         = flag.Int("mib", 2048, "MiB of values in etcd before the clients start")
	valueBytes  = flag.Int("value-bytes", 8000, "size of those values")
	writeRate   = flag.Int("rate", 200, "writes per second through kube-apiserver; a quarter as many go directly to the store")
	settle      = flag.Duration("settle", 30*time.Second, "duration of the load before and after the cut-over, at least")
	compaction  = flag.Duration("compaction", 10*time.Second, "kube-apiserver's compaction interval")
	maxPause    = flag.Duration("max-pause", 5*time.Second, "longest time that any writer may go without an acknowledgement")
	stepTimeout = flag.Duration("step-timeout", 20*time.Minute, "limit of each wait")
	keep        = flag.Bool("keep", false, "keep logs and data after success too")
)

// workDir skips the test unless it is enabled. The directory outlives a failure.
func workDir(t *testing.T) string {
	if !*enable {
		t.Skip("needs -enable; see README.md")
	}
	if *programs == "" {
		t.Fatal("set KUBERNETES_PROGRAMS or -programs")
	}
	if *mib < 0 || *valueBytes < 1 || *valueBytes > fillTxnBytes || *writeRate < 1 || *compaction < time.Second {
		t.Fatal("-mib, -value-bytes, -rate or -compaction is out of range")
	}
	dir, err := os.MkdirTemp("", "braid-migration")
	tc.Must(t, err)
	t.Cleanup(func() {
		if t.Failed() || *keep {
			t.Logf("logs are in %s", dir)
		} else {
			tc.Must(t, os.RemoveAll(dir))
		}
	})
	return dir
}

// bounds is a function because it depends on a flag.
func bounds() tc.Bounds {
	return tc.Bounds{Timeout: *stepTimeout, Interval: 500 * time.Millisecond, Command: *stepTimeout, Report: 15 * time.Second}
}
