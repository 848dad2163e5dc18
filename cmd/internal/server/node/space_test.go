package node

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/diskspace"
	"braid/mvcc/engine"
	"braid/raftstore/wal"
)

// roomyDisk makes tests independent of the machine's disk. It is 99% full, which must not matter.
func roomyDisk(string) (diskspace.Usage, error) {
	return diskspace.Usage{Capacity: 10000 << 30, Available: 100 << 30}, nil
}

// smallDisk limits the size of a data directory. A write of the engine may overshoot once.
type smallDisk struct {
	wal.FS
	dir      string
	capacity int64
	foreign  atomic.Int64 // another program's bytes
}

func (n *testNode) limitDisk(capacity int64) *smallDisk {
	d := &smallDisk{FS: wal.CachedOS, dir: n.cfg.DataDir, capacity: capacity}
	n.testCluster = &testCluster{t: n.t, tune: n.tune, nodes: n.nodes}
	n.tune.diskUsage = func(string) (diskspace.Usage, error) {
		return diskspace.Usage{Capacity: capacity, Available: max(d.available(), 0)}, nil
	}
	n.tune.logFS = d
	n.tune.stateFS = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWrite && d.available() <= 0 {
			return syscall.ENOSPC
		}
		return nil
	}))
	return d
}

func (d *smallDisk) used() (bytes int64) {
	_ = filepath.Walk(d.dir, func(_ string, info fs.FileInfo, err error) error { // files come and go
		if err == nil && !info.IsDir() {
			bytes += info.Size()
		}
		return nil
	})
	return bytes
}

func (d *smallDisk) available() int64 { return d.capacity - d.foreign.Load() - d.used() }

func (d *smallDisk) Create(name string) (wal.File, error) {
	f, err := d.FS.Create(name)
	return smallDiskFile{f, d}, err
}

type smallDiskFile struct {
	wal.File
	disk *smallDisk
}

func (f smallDiskFile) Preallocate(size int64) error {
	if size > f.disk.available() {
		return syscall.ENOSPC
	}
	return f.File.Preallocate(size)
}

// fillDisk puts up to count incompressible values of 256 KiB, and stops at NOSPACE.
func (n *testNode) fillDisk(count int) (stored int) {
	n.t.Helper()
	cl, value := n.client(), make([]byte, 256<<10)
	for full := false; stored < count && !full; {
		rand.Read(value)
		n.eventually("a put has a result", func() bool {
			_, err := cl.Put(within(n.t), fmt.Sprint("big/", stored), string(value))
			if full = errors.Is(err, rpctypes.ErrNoSpace); err == nil {
				stored++
			}
			return full || err == nil
		})
	}
	return stored
}

func (n *testNode) deleteAndCompact() {
	n.t.Helper()
	cl := n.client()
	n.eventually("the keys are deleted and compacted", func() bool {
		d, err := cl.Delete(within(n.t), "big/", clientv3.WithPrefix())
		if err == nil {
			_, err = cl.Compact(within(n.t), d.Header.Revision)
		}
		return err == nil || errors.Is(err, rpctypes.ErrCompacted)
	})
}

// The writes enter at the first node and fill the last one's disk. Another program then takes the rest.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	for size, shape := range map[int]func(*config.Config){1: singleGroupMode, 3: splitAt("big/5")} {
		if size > 1 && testing.Short() {
			continue
		}
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			c := newCluster(t, size, shape)
			c.tune.ReclaimEvery, c.tune.IdleFlush = time.Hour, time.Hour
			first, last := c.nodes[0], c.nodes[size-1]
			disk := last.limitDisk(256 << 20)
			disk.foreign.Store(198 << 20)
			c.start(c.nodes...)
			if used := disk.used(); used > 9<<20 {
				t.Errorf("an empty node takes %d bytes", used)
			}
			stored := first.fillDisk(128) // passes the headroom, but leaves room however late the alarm is
			c.eventually("NOSPACE is raised", func() bool { return len(first.n.users.Alarms()) > 0 })
			if stored < 16 || first.fillDisk(1) != 0 {
				t.Fatalf("%d values were stored, or a put passed the alarm", stored)
			}
			want := last.get("big/15")
			c.stop(last)
			disk.foreign.Add(disk.available())
			c.start(last)
			if last.logs.FilterMessageSnippet("using the reserve").Len() == 0 || len(want) == 0 || last.get("big/15") != want {
				t.Error("the node did not start from its reserve with its data")
			}
			last.deleteAndCompact() // neither periodic trims nor idle flushes help it
			cl, endpoint := last.client(), last.cfg.AdvertiseClientURLs[0].Host
			c.eventually("defragmentation returns the space", func() bool {
				_, err := cl.Defragment(within(t), endpoint)
				return err == nil && disk.used() < 13<<20
			})
			disk.foreign.Store(198 << 20)
			c.eventually("puts succeed after disarming", func() bool {
				_, err := cl.AlarmDisarm(within(t), &clientv3.AlarmMember{})
				return err == nil && last.fillDisk(1) == 1
			})
		})
	}
}

func TestSpaceReturnsWhenIdle(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 16 MiB")
	}
	t.Parallel()
	c := newCluster(t, 1)
	c.tune.ReclaimEvery = 100 * time.Millisecond
	n := c.nodes[0]
	disk := n.limitDisk(100 << 30)
	c.start(n)
	n.fillDisk(64)
	c.restart(n)
	sizes := func(ok func(int64) bool) bool {
		d := n.n.store.Disk.OfMembers(t.Context(), patience)[n.n.self]
		s, err := n.client().Status(within(t), n.cfg.AdvertiseClientURLs[0].Host)
		return err == nil && ok(s.DbSize) && ok(s.DbSizeInUse) && ok(int64(d.PhysicalBytes)) && ok(int64(d.LogicalBytes))
	}
	c.eventually("the sizes are reported", func() bool { return sizes(func(b int64) bool { return b >= 16<<20 }) })
	n.deleteAndCompact()
	c.eventually("the space is back", func() bool { return disk.used() < 25<<20 && sizes(func(b int64) bool { return b < 9<<20 }) })
}

// Without a reserve left, a node waits for space instead of stopping.
func TestWritesWaitForDiskSpace(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	n := c.nodes[0]
	disk := n.limitDisk(256 << 20)
	c.start(n)
	n.put("k", "1")
	disk.foreign.Store(disk.capacity)
	flushed := make(chan error, 1)
	go func() { flushed <- n.n.engine.Flush() }()
	c.eventually("the flush waits", func() bool { return n.logs.FilterMessageSnippet("writes wait until space is freed").Len() > 0 })
	c.eventually("MVCC GC gives up instead of holding its spans", func() bool { return errors.Is(n.n.store.GC.Pacer(within(t))(), engine.ErrNoRoom) })
	if !testing.Short() {
		_, err := n.client().Defragment(within(t), n.cfg.AdvertiseClientURLs[0].Host)
		if err == nil || !strings.Contains(err.Error(), "not enough free disk space") {
			t.Errorf("defragment must fail instead of waiting: %v", err)
		}
	}
	disk.foreign.Store(0)
	if err := <-flushed; err != nil || n.get("k") != "1" {
		t.Errorf("flush: %v", err)
	}
	c.eventually("MVCC GC may continue", func() bool { return n.n.store.GC.Pacer(within(t))() == nil })
}

func TestReplicasLeaveFillingDisk(t *testing.T) {
	if testing.Short() {
		t.Skip("starts four nodes")
	}
	t.Parallel()
	c := newCluster(t, 4, threeReplicas, splitAt("b", "c"))
	c.tune.scheduler.Interval = 100 * time.Millisecond
	filling := c.nodes[0]
	disk := filling.limitDisk(1000 << 30)
	c.start(c.nodes...)
	for _, key := range []string{"a", "b", "c"} {
		filling.put(key, "1")
	}
	if len(filling.n.host.All()) == 0 {
		t.Fatal("the node has no replica to move")
	}
	disk.foreign.Store(995 << 30)
	c.eventually("the replicas have left", func() bool { return len(filling.n.host.All()) == 0 })
	disk.foreign.Store(disk.capacity - 100<<20)
	if filling.n.space.Data.Sample().Level != diskspace.Full || filling.fillDisk(1) != 1 {
		t.Error("a full node without replicas must not raise NOSPACE")
	}
}

// When shared storage stalls all nodes, none counts as down.
func TestSharedStorageStall(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for the stall threshold")
	}
	t.Parallel()
	c := newCluster(t, 3)
	var gate stallGate
	c.tune.stateFS = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		return gate.pass(op.Kind == errorfs.OpFileWrite)
	}))
	c.start(c.nodes...)
	c.nodes[0].put("k", "1")
	for _, n := range c.nodes {
		c.eventually("the write is applied", func() bool { return n.n.engine.LiveKeys() == 1 && n.n.table().Level > 1 })
	}
	var flushes sync.WaitGroup
	defer flushes.Wait()
	gate.Lock()
	defer gate.Unlock()
	c.nodes[0].put("l", "1")
	for _, n := range c.nodes {
		c.eventually("the write is applied", func() bool { return n.n.engine.LiveKeys() == 2 })
		flushes.Go(func() {
			if err := n.n.engine.Flush(); err != nil {
				t.Error(err)
			}
		})
	}
	for i, n := range c.nodes {
		c.eventually("a stalled node stays up", func() bool {
			_, wait := n.n.disk.Longest()
			return wait > 4*time.Second && !n.n.disk.Facts().Down() && c.nodes[(i+1)%3].n.net.Alive(n.n.self)
		})
	}
}
