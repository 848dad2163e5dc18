package limits

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var (
	backupMiB          = flag.Int("backup-mib", 32, "size of the values to back up")
	backupValueBytes   = flag.Int("backup-value-bytes", 8192, "size of one value")
	backupNodes        = flag.Int("backup-nodes", 1, "nodes of the cluster that is backed up")
	backupRestoreNodes = flag.Int("backup-restore-nodes", 4, "nodes of the restored cluster")
	backupReplicas     = flag.Int("backup-replicas", 3, "replicas of a region, given enough nodes")
)

const backupPrefix = "backup/"

// TestBackup takes a backup under writes and physical compactions, restores it, and compares every key.
//
// The source cannot serve the backup's revision afterwards, so the expected state is its keys before the writes,
// plus the events of a watch. The source is deleted before the restore to save disk space.
func TestBackup(t *testing.T) {
	keys, replicas := *backupMiB<<20 / *backupValueBytes, fmt.Sprint("--region-replicas=", *backupReplicas)
	source := newCluster(t, *backupNodes, replicas).StartAll()
	cli := newClient(t, source.Endpoints()...)
	fill(t, cli, backupPrefix, keys, *backupValueBytes)
	want := map[string]*mvccpb.KeyValue{} // a nil value stands for fillValue
	base := scanAll(t, cli, 10000, func(kv *mvccpb.KeyValue) { want[string(kv.Key)] = kv }, clientv3.WithKeysOnly())
	if len(want) != keys {
		t.Fatalf("the source has %d keys, want %d", len(want), keys)
	}
	load := startBackupLoad(t, cli, keys, base)

	dir := filepath.Join(t.TempDir(), "backup")
	rssBefore := resetPeakRSS(t, source.Nodes)
	out := runMeasured(t, "backup", "backup", dir, "--endpoints="+source.Nodes[0].ClientURL(), "--command-timeout=1m", "-o=json",
		fmt.Sprint("--range-bytes=", min(128, max(1, *backupMiB/8))<<20))
	compacted := load.compacted.Load()
	t.Logf("largest node: %d MiB before the backup, peak %d MiB during it", rssBefore>>20, peakRSS(t, source.Nodes...)>>20)
	saved := tc.Parse[struct{ Revision int64 }](t, out)
	t.Logf("backup at revision %d; compacted through %d when it ended", saved.Revision, compacted)
	if compacted <= saved.Revision && *backupMiB >= 1024 { // a small backup may end first
		t.Error("no compaction passed the backup's revision")
	}
	for _, e := range load.stop(t, saved.Revision) {
		switch {
		case e.Kv.ModRevision > saved.Revision:
		case e.Type == clientv3.EventTypeDelete:
			delete(want, string(e.Kv.Key))
		default:
			want[string(e.Kv.Key)] = e.Kv
		}
	}
	source.Wipe(source.Nodes...)

	runMeasured(t, "verification", "backup", dir, "--verify")
	restored := newCluster(t, *backupRestoreNodes, replicas)
	for _, n := range restored.Nodes {
		runMeasured(t, "restore of "+n.Name, "restore", dir, "--keep-revision", "--data-dir="+n.DataDir(), "--name="+n.Name, replicas,
			"--initial-cluster="+n.InitialCluster, "--initial-cluster-token=restored", "--initial-advertise-peer-urls="+n.PeerURL())
	}
	began := time.Now()
	start(t, restored)
	t.Logf("the restored cluster started in %v", time.Since(began).Round(time.Millisecond))
	compareRestored(t, newClient(t, restored.Endpoints()...), want, saved.Revision)
}

func compareRestored(t *testing.T, cli *clientv3.Client, want map[string]*mvccpb.KeyValue, wantRev int64) {
	total := len(want)
	rev := scanAll(t, cli, max(1, 8<<20 / *backupValueBytes), func(got *mvccpb.KeyValue) {
		w := want[string(got.Key)]
		var i int
		if _, err := fmt.Sscanf(string(got.Key), backupPrefix+"%d", &i); err != nil || w == nil {
			t.Fatalf("unexpected key %q", got.Key)
		}
		value := string(w.Value)
		if value == "" {
			value = fillValue(i, *backupValueBytes)
		}
		if string(got.Value) != value || got.CreateRevision != w.CreateRevision || got.ModRevision != w.ModRevision || got.Version != w.Version || got.Lease != w.Lease {
			t.Fatalf("restored %.300v, want %v", got, w)
		}
		delete(want, string(got.Key))
	})
	if rev != wantRev || len(want) > 0 {
		t.Fatalf("restored revision %d, want %d; %d keys are missing", rev, wantRev, len(want))
	}
	t.Logf("all %d keys are equal", total)
}

// scanAll visits the keys of an idle cluster, and returns its revision.
func scanAll(t *testing.T, cli *clientv3.Client, page int, visit func(*mvccpb.KeyValue), opts ...clientv3.OpOption) int64 {
	opts = append(opts, clientv3.WithFromKey(), clientv3.WithLimit(int64(page)))
	for from := "\x00"; ; {
		var resp *clientv3.GetResponse
		bounds.Eventually(t, "a page of keys", func(ctx context.Context) (err error) {
			resp, err = cli.Get(ctx, from, opts...)
			return err
		})
		for _, kv := range resp.Kvs {
			visit(kv)
		}
		if !resp.More {
			return resp.Header.Revision
		}
		from = string(resp.Kvs[len(resp.Kvs)-1].Key) + "\x00"
	}
}

// backupLoad overwrites and deletes random keys, records the events, and compacts up to the newest recorded one.
type backupLoad struct {
	group              errgroup.Group
	cancel             context.CancelFunc
	events             []*clientv3.Event // read after group has ended
	watched, compacted atomic.Int64
}

func startBackupLoad(t *testing.T, cli *clientv3.Client, keys int, base int64) *backupLoad {
	ctx, cancel := context.WithCancel(t.Context())
	l := &backupLoad{cancel: cancel}
	lease, err := cli.Grant(ctx, 100000)
	tc.Must(t, err)
	every := func(pause time.Duration, step func(context.Context) error) {
		l.group.Go(func() error {
			for proc.Wait(ctx, pause) == nil {
				if err := bounds.Retry(ctx, step); err != nil && ctx.Err() == nil {
					return err
				}
			}
			return nil
		})
	}
	l.group.Go(func() error {
		for resp := range cli.Watch(ctx, backupPrefix, clientv3.WithPrefix(), clientv3.WithRev(base+1)) {
			if err := resp.Err(); err != nil && ctx.Err() == nil {
				return err
			}
			for _, e := range resp.Events {
				l.events = append(l.events, e)
				l.watched.Store(e.Kv.ModRevision)
			}
		}
		return nil
	})
	every(10*time.Millisecond, func(ctx context.Context) error {
		i := rand.IntN(keys)
		_, err := cli.Txn(ctx).Then(clientv3.OpPut(fillKey(backupPrefix, i), fmt.Sprint(rand.Uint64()), clientv3.WithLease(lease.ID)),
			clientv3.OpDelete(fillKey(backupPrefix, (i+keys/2)%keys))).Commit()
		return err
	})
	// A physical compaction hashes the whole store, unless it repeats an ordinary one. It skips GC's grace period
	// in both cases.
	every(250*time.Millisecond, func(ctx context.Context) error {
		rev := l.watched.Load()
		for _, opts := range [][]clientv3.CompactOption{nil, {clientv3.WithCompactPhysical()}} {
			if _, err := cli.Compact(ctx, rev, opts...); err != nil && !errors.Is(err, rpctypes.ErrCompacted) {
				return err
			}
		}
		l.compacted.Store(rev)
		return nil
	})
	awaitAbove(t, "the first compaction", &l.compacted, base)
	return l
}

// stop returns the events through at least rev.
func (l *backupLoad) stop(t *testing.T, rev int64) []*clientv3.Event {
	awaitAbove(t, "the watch", &l.watched, rev)
	l.cancel()
	tc.Must(t, l.group.Wait())
	return l.events
}

func awaitAbove(t *testing.T, what string, rev *atomic.Int64, bound int64) {
	bounds.Eventually(t, what, func(context.Context) error {
		if at := rev.Load(); at <= bound {
			return fmt.Errorf("it is at revision %d, want above %d", at, bound)
		}
		return nil
	})
}

// resetPeakRSS lowers each node's peak to its current memory, and returns the highest.
func resetPeakRSS(t *testing.T, nodes []*proc.Node) int64 {
	for _, n := range nodes {
		if err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", n.PID()), []byte("5"), 0); err != nil {
			t.Logf("the peak memory of %s includes the fill: %v", n.Name, err)
		}
	}
	return peakRSS(t, nodes...)
}

// runMeasured runs a braid command, logs its time and memory, and returns its output.
func runMeasured(t *testing.T, what string, args ...string) string {
	t.Helper()
	began, cmd := time.Now(), bounds.Run(t, *braidBin, args...)
	peak := cmd.WaitForPeakRSS()
	out := cmd.Text()
	t.Logf("%s: %v, peak memory %d MiB: %s", what, time.Since(began).Round(time.Millisecond), peak>>20, strings.TrimSpace(cmd.Output()))
	return out
}
