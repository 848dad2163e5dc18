// Package limits checks real braid processes at their limits of disk, memory and request size.
//
// Each topic has one file and its own size flags. The defaults are small; README.md lists the
// full-size commands.
package limits

import (
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var braidBin = flag.String("braid", "", "the binary under test (default: $BRAID_BIN, else built from this repository)")

// waitMax bounds a wait for something that takes seconds on an idle machine.
const waitMax = 3 * time.Minute

var bounds = tc.Bounds{Timeout: waitMax, Interval: 250 * time.Millisecond}

func TestMain(m *testing.M) {
	flag.Parse()
	var err error
	if *braidBin == "" {
		*braidBin, err = etcdbin.Braid()
	} else {
		*braidBin, err = filepath.Abs(*braidBin)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	m.Run()
}

// newCluster prepares nodes without starting them, so that a test can change their Config.
func newCluster(t *testing.T, size int, args ...string) *tc.Cluster {
	return tc.New(t, bounds, *braidBin, size, args...)
}

// start starts a cluster or a node and waits until it is ready.
func start(t *testing.T, s interface{ Start(context.Context) error }) {
	t.Helper()
	tc.Must(t, s.Start(bounds.Context(t)))
}

// newClient returns a client with no message size limit of its own.
func newClient(t *testing.T, endpoints ...string) *clientv3.Client {
	t.Helper()
	return tc.Dial(t, clientv3.Config{Endpoints: endpoints, DialTimeout: waitMax, MaxCallSendMsgSize: math.MaxInt32})
}

// fillKey is the i-th key that fill writes.
func fillKey(prefix string, i int) string { return fmt.Sprintf("%s%010d", prefix, i) }

// fillValue is the i-th value that fill writes. It is incompressible.
func fillValue(i, size int) string {
	rng := rand.NewPCG(uint64(i), 1)
	value := make([]byte, 0, size+8)
	for len(value) < size {
		value = binary.LittleEndian.AppendUint64(value, rng.Uint64())
	}
	return string(value[:size])
}

// fill writes keys in parallel transactions. It retries failures, so a key may be written twice.
func fill(t *testing.T, c *clientv3.Client, prefix string, keys, valueBytes int, opts ...clientv3.OpOption) {
	t.Helper()
	batch := min(128, max(1, (512<<10)/(len(fillKey(prefix, 0))+valueBytes)))
	g, ctx := errgroup.WithContext(t.Context())
	g.SetLimit(8)
	began, logged := time.Now(), time.Now()
	for first := 0; first < keys && ctx.Err() == nil; first += batch {
		g.Go(func() error {
			var ops []clientv3.Op
			for i := first; i < min(first+batch, keys); i++ {
				ops = append(ops, clientv3.OpPut(fillKey(prefix, i), fillValue(i, valueBytes), opts...))
			}
			return bounds.Retry(ctx, func(ctx context.Context) error {
				_, err := c.Txn(ctx).Then(ops...).Commit()
				return err
			})
		})
		if time.Since(logged) > 30*time.Second {
			logged = time.Now()
			t.Logf("wrote %d of %d keys", first, keys)
		}
	}
	if err := g.Wait(); err != nil {
		t.Fatalf("failed to fill %q: %v", prefix, err)
	}
	t.Logf("wrote %d keys of %d bytes in %v", keys, valueBytes, time.Since(began).Round(time.Millisecond))
}

// peakRSS is the highest resident memory, in bytes, of any of the running nodes since its last start.
func peakRSS(t *testing.T, nodes ...*proc.Node) int64 {
	t.Helper()
	var peak int64
	for _, n := range nodes {
		tc.Must(t, n.CheckRunning())
		rss, err := n.PeakRSS()
		tc.Must(t, err)
		peak = max(peak, rss)
	}
	return peak
}
