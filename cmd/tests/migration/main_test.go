// Package migration moves real clients under load from etcd to Braid. See README.md.
package migration

import (
	"context"
	"flag"
	"os"
	"testing"
	"time"

	"braid/cmd/tests/proc"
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

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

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
	check(t, err)
	t.Cleanup(func() {
		if t.Failed() || *keep {
			t.Logf("logs are in %s", dir)
		} else {
			check(t, os.RemoveAll(dir))
		}
	})
	return dir
}

// await polls until try succeeds, and logs what it is waiting for meanwhile.
func await(t *testing.T, what string, try func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), *stepTimeout)
	defer cancel()
	logged := time.Now()
	for err := try(ctx); err != nil; err = try(ctx) {
		if proc.Wait(ctx, 500*time.Millisecond) != nil {
			t.Fatalf("waiting for %s: %v", what, err)
		}
		if time.Since(logged) > 15*time.Second {
			t.Logf("waiting for %s: %v", what, err)
			logged = time.Now()
		}
	}
}
