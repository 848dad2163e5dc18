package store

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/disk/diskspace"
	"braid/cmd/internal/base/disk/diskwatch"
	"braid/cmd/internal/base/resources"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/oracle/oracletest"
	"braid/cmd/internal/rpc/peercall"
	"braid/gateway"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/region/host"
	"braid/router"
)

// fixture is a store of a one-member cluster, with a router as its client.
type fixture struct {
	*Store
	t      *testing.T
	ctx    context.Context
	router *router.Router
	failed chan error
}

type noRepair struct{}

func (noRepair) HideWithheld(map[uint64][]byte) {}
func (noRepair) Withheld(mvcc.Span) bool        { return false }

func newFixture(t *testing.T, mode pdpb.Mode, clusterID uint64, dir string) *fixture {
	f := &fixture{t: t, failed: make(chan error, 8)}
	oc := oracletest.Config(t, mode)
	oc.OnDirectory = func() { f.DirectoryChanged() }
	fail := func(err error) { f.failed <- err }
	roomy := func(string) (diskspace.Usage, error) {
		return diskspace.Usage{Capacity: 1 << 40, Available: 1 << 39}, nil
	}
	space, err := OpenSpace(diskspace.Config{Dir: dir, Usage: roomy, Logger: oc.Logger}, 0)
	f.check(err)
	eng, err := engine.Open(engine.Options{Dir: filepath.Join(dir, datadir.StateDir), OnFlush: oc.Host.Flushed, OnFatal: fail})
	f.check(err)
	t.Cleanup(func() { f.check(eng.Close()) })
	o, tasks := oracletest.New(t, oc), task.NewGroup()
	tuning := DefaultTuning()
	tuning.GCGrace, tuning.CollectEvery = time.Millisecond, 5*time.Millisecond
	f.Store = New(Config{
		CaughtUp: func() bool { return true },
		DataDir:  dir, ClusterID: clusterID, Starts: 1, Memory: resources.Budget{Bytes: 1 << 30}.Plan(0, 1<<20), CPUs: func() float64 { return 1 },
		Tick: 10 * time.Millisecond, ElectionTicks: oc.ElectionTicks, DownAfter: oc.DownAfter, RequestTimeout: oc.RequestTimeout, Tuning: tuning,
		Host: oc.Host, Oracle: o, Raft: oc.Raft, WAL: oc.WAL, Engine: eng, Space: space, Stalls: diskwatch.New(time.Minute, oc.Logger),
		Network: oc.Network, Peers: &peercall.Endpoint{Self: 1, Network: oc.Network, Table: oc.Table, Tasks: tasks}, Pins: oc.Pins, Repair: noRepair{},
		Observe: func(*host.Replica) host.Observer { return host.Observer{} },
		Fail:    fail, Metrics: gateway.NewStorageMetrics(), Registry: prometheus.NewRegistry(), Logger: oc.Logger,
	})
	t.Cleanup(f.Close)
	t.Cleanup(tasks.Close)
	f.check(o.Start())
	f.check(f.Start())
	oc.Network.Start()
	tasks.Go(f.Run)
	tasks.Go(func(ctx context.Context) { oracletest.Tick(ctx, o, oc.Host) })
	f.router = router.New(o, f.Client, router.Options{RequestTimeout: time.Minute, Scrubbed: f.GC.Scrubbed})
	var cancel context.CancelFunc
	f.ctx, cancel = context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return f
}

func start(t *testing.T, mode pdpb.Mode) *fixture {
	f := newFixture(t, mode, oracletest.ClusterID, t.TempDir())
	select {
	case <-f.Ready():
	case err := <-f.failed:
		t.Fatal(err)
	case <-f.ctx.Done():
		t.Fatal("the store did not become ready")
	}
	return f
}

func (f *fixture) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) put(key string) mvcc.Revision {
	f.t.Helper()
	resp, err := f.router.Put(f.ctx, &pb.PutRequest{Key: []byte(key)})
	f.check(err)
	return mvcc.Revision(resp.Header.Revision)
}

func (f *fixture) stored(key string, rev mvcc.Revision) bool {
	f.t.Helper()
	_, ok, err := f.cfg.Engine.Get([]byte(key), rev)
	f.check(err)
	return ok
}

func TestSplitStartsAReplica(t *testing.T) {
	f := start(t, pdpb.MultiGroup)
	f.put("a")
	parent, child, err := f.Split(f.ctx, []byte("m"))
	f.check(err)
	rev := f.put("z")
	st := f.ReplicaStatus(child)
	if st == nil || !st.Running || !st.Group.Leading || st.Position.Revision != rev || st.Requests == 0 || st.Applied() > st.Ordered() {
		t.Fatalf("status of the new replica: %+v", st)
	}
	var ids []pdpb.RegionID
	for st := range f.ReplicaStatuses() {
		ids = append(ids, st.Region)
	}
	if len(ids) != 2 || f.ReplicaStatus(parent.ID) == nil || f.ReplicaStatus(child+1) != nil {
		t.Errorf("replicas %v after splitting %d off %d", ids, child, parent.ID)
	}
}

func TestSingleGroupRefusesSplits(t *testing.T) {
	f := start(t, pdpb.SingleGroup)
	if _, _, err := f.Split(f.ctx, []byte("m")); !errors.Is(err, ErrOneRegion) || f.put("a") != 2 {
		t.Error(err)
	}
}

func TestGCKeepsPinnedRevisions(t *testing.T) {
	f := start(t, pdpb.MultiGroup)
	oldest, pinned, newest := f.put("k"), f.put("k"), f.put("k")
	release := f.cfg.Pins.Pin(pinned)
	_, err := f.router.Compact(f.ctx, &pb.CompactionRequest{Revision: int64(newest), Physical: true})
	f.check(err)
	// Many collections, of which any could pass the pin.
	f.check(task.Sleep(f.ctx, 40*f.cfg.CollectEvery))
	if f.stored("k", oldest) || !f.stored("k", pinned) {
		t.Fatalf("stored: unpinned version %t, pinned version %t", f.stored("k", oldest), f.stored("k", pinned))
	}
	release()
	f.check(f.GC.Defragment(f.ctx, time.Minute))
	if f.stored("k", pinned) || !f.stored("k", newest) {
		t.Errorf("stored: released version %t, newest version %t", f.stored("k", pinned), f.stored("k", newest))
	}
}

// testdata/format2 is an engine in format 2, which release 0.8 wrote. It has one version, of the key "k".
func TestOldEngineIsMigrated(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(filepath.Join(dir, datadir.StateDir), os.DirFS("testdata/format2")); err != nil {
		t.Fatal(err)
	}
	f := newFixture(t, pdpb.MultiGroup, oracletest.ClusterID, dir)
	for f.cfg.Engine.Migrated() < 1 {
		f.check(task.Sleep(f.ctx, time.Millisecond))
	}
	if v, _, err := f.cfg.Engine.Get([]byte("k"), mvcc.Latest); err != nil || string(v.Value) != "old" {
		t.Errorf("after the migration, the key is %v: %v", &v, err)
	}
}

func TestDirectoryOfAnotherClusterIsFatal(t *testing.T) {
	f := newFixture(t, pdpb.MultiGroup, oracletest.ClusterID+1, t.TempDir())
	select {
	case err := <-f.failed:
		if want := "the placement group describes cluster 7, this node belongs to 8"; err.Error() != want || len(f.cfg.Host.All()) > 0 {
			t.Errorf("%v, with %d replicas", err, len(f.cfg.Host.All()))
		}
	case <-f.ctx.Done():
		t.Error("the store did not fail")
	}
}

// Release 0.8 reads these bytes.
func TestTransferEncoding(t *testing.T) {
	want := transfer{group: 300, to: 4, offer: true}
	data, err := transferCall.Request.Encode(want)
	if got := fmt.Sprintf("%x", data); err != nil || got != "0201ac0204" {
		t.Errorf("encoded as %s, %v", got, err)
	}
	if got, err := transferCall.Request.Decode(data); err != nil || got != want {
		t.Errorf("decoded as %+v, %v", got, err)
	}
}
