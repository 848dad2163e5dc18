package limits

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	tc "braid/cmd/tests/testcluster"
)

var (
	diskNodes      = flag.Int("disk-nodes", 1, "members in the disk tests")
	diskBytes      = flag.Int64("disk-bytes", 100e6, "size of each member's tmpfs in TestDiskFull")
	diskWriters    = flag.Int("disk-writers", 16, "parallel clients in TestDiskFull")
	diskValueBytes = flag.Int("disk-value-bytes", 100e3, "size of a value in TestDiskFull")
	diskLeave      = flag.Int64("disk-leave", 0, "bytes that the other program leaves free in TestDiskFull")
	diskValues     = flag.Int("disk-values", 300, "values of 100 KiB in TestDiskSpaceReturns")
	diskIdle       = flag.Bool("disk-idle", false, "TestDiskSpaceReturns waits instead of defragmenting")
)

// emptyNodeBytesMax includes the reserve.
const emptyNodeBytesMax = 16 << 20

func largestDataDir(c *tc.Cluster) (largest int64) {
	for _, n := range c.Nodes {
		var size int64
		_ = filepath.Walk(n.DataDir(), func(_ string, info fs.FileInfo, err error) error { // files come and go
			if err == nil {
				size += info.Size()
			}
			return nil
		})
		largest = max(largest, size)
	}
	return largest
}

// deleteAndReclaim deletes a prefix and waits until no data directory is larger than want.
func deleteAndReclaim(t *testing.T, c *tc.Cluster, prefix string, defrag bool, want int64) {
	t.Helper()
	cli, began, before := newClient(t, c.Endpoints()...), time.Now(), largestDataDir(c)
	bounds.Eventually(t, "the deletion", func(ctx context.Context) error {
		resp, err := cli.Delete(ctx, prefix, clientv3.WithPrefix())
		if err == nil {
			_, err = cli.Compact(ctx, resp.Header.Revision, clientv3.WithCompactPhysical())
		}
		if errors.Is(err, rpctypes.ErrCompacted) {
			return nil
		}
		return err
	})
	defrags := 0
	bounds.Eventually(t, "the space", func(ctx context.Context) error {
		if defrag {
			defrags++
			for _, endpoint := range c.Endpoints() {
				if _, err := cli.Defragment(ctx, endpoint); err != nil {
					return err
				}
			}
		}
		if size := largestDataDir(c); size > want {
			return fmt.Errorf("%d bytes remain", size)
		}
		return nil
	})
	t.Logf("from %d to %d MiB in %v and %d defragmentation(s)", before>>20, largestDataDir(c)>>20, time.Since(began).Round(time.Millisecond), defrags)
}

// TestDiskFull writes until NOSPACE, lets another program take the rest of each disk, kills the nodes, and recovers.
func TestDiskFull(t *testing.T) {
	valueBytes := *diskValueBytes
	c := newCluster(t, *diskNodes)
	volumes := mountDisks(c, *diskBytes, c.Nodes...)
	start(t, c)
	t.Logf("an empty node takes %d KiB", largestDataDir(c)>>10)
	cli := newClient(t, c.Endpoints()...)
	key := func(i int) string { return fillKey(fmt.Sprintf("k/%d/", i%2), i) }
	var next atomic.Int64
	var acked sync.Map
	var writers errgroup.Group
	for range *diskWriters {
		writers.Go(func() (err error) {
			for full := false; !full && err == nil; {
				i := int(next.Add(1))
				err = bounds.Retry(t.Context(), func(ctx context.Context) error {
					_, err := cli.Put(ctx, key(i), fillValue(i, valueBytes))
					if full = errors.Is(err, rpctypes.ErrNoSpace); full {
						return nil
					} else if err == nil {
						acked.Store(i, nil)
					}
					return err
				})
			}
			return err
		})
	}
	tc.Must(t, writers.Wait())
	stored := (next.Load() - int64(*diskWriters)) * int64(valueBytes)
	if t.Logf("NOSPACE after %d MB of values, in %d MB", stored/1e6, largestDataDir(c)/1e6); stored < *diskBytes/8 {
		t.Error("that is too early")
	}
	for i, n := range c.Nodes {
		tc.Must(t, errors.Join(n.CheckRunning(), n.Kill(), volumes[i].Fill(*diskLeave)))
	}
	start(t, c)
	stride := int(next.Load() / 5000)
	verify := func(step int) {
		for i := 0; i <= int(next.Load()); i += step * (stride | 1) {
			if _, ok := acked.Load(i); !ok {
				continue
			}
			bounds.Eventually(t, "a read", func(ctx context.Context) error {
				resp, err := cli.Get(ctx, key(i))
				if err == nil && (len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != fillValue(i, valueBytes)) {
					t.Fatalf("%s is lost or damaged", key(i))
				}
				return err
			})
		}
	}
	verify(1)
	for _, v := range volumes { // a start frees spare files
		tc.Must(t, v.Fill(*diskLeave))
	}
	deleteAndReclaim(t, c, "k/1/", true, stored*7/10+*diskBytes/16+emptyNodeBytesMax)
	verify(2)
	deleteAndReclaim(t, c, "k/", true, emptyNodeBytesMax)
	for _, v := range volumes {
		tc.Must(t, v.Free())
	}
	bounds.Eventually(t, "a put after disarming", func(ctx context.Context) error {
		_, err := cli.AlarmDisarm(ctx, &clientv3.AlarmMember{})
		if err == nil {
			_, err = cli.Put(ctx, "k", fillValue(0, valueBytes))
		}
		return err
	})
}

func TestDiskSpaceReturns(t *testing.T) {
	c := newCluster(t, *diskNodes).StartAll()
	fill(t, newClient(t, c.Endpoints()...), "k/", *diskValues, 100<<10)
	deleteAndReclaim(t, c, "k/", !*diskIdle, emptyNodeBytesMax)
}
