package pitr

import (
	"flag"
	"math/rand/v2"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	tc "braid/cmd/tests/testcluster"
)

var backlogValue = flag.Int("pitr.value", 16<<10, "bytes of each value in the measured backlog")

func (c *cluster) deletePrefix(prefix string) int64 {
	c.T.Helper()
	return tc.Value(c.client.Delete(c.T.Context(), prefix, clientv3.WithPrefix()))(c.T).Header.Revision
}

func (r *repository) expectNoHole() {
	r.t.Helper()
	if ranges := r.list(); len(ranges) != 1 || ranges[0].AfterHole {
		r.t.Fatalf("listed %+v", ranges)
	}
}

// Asked for fragments, etcd would need minutes for each watch of the deletion.
func TestLargeDeletionOnEtcd(t *testing.T) {
	source, r := newCluster(t, tc.Etcd(t), 1, tc.LargeTransactions, tc.SlowRequests).start(), newRepository(t)
	b := r.backup(source).await(source.put("k", "1"))
	b.await(source.PutMany("/deleted/", 100_000))
	before := source.CPU()
	b.await(source.deletePrefix("/deleted/")).stop()
	r.backup(source).await(source.put("k", "2")).stop()
	t.Logf("etcd used %v of CPU for the keys, and %v for the deletion and a restart of the backup", before, source.CPU()-before)
	r.expectNoHole()
	r.expect("k=2")
}

func TestCompactionAfterLargeDeletion(t *testing.T) {
	source, r := newBraid(t, 1, tc.LargeTransactions).start(), newRepository(t)
	source.PutMany("/deleted/", 30_000)
	b := r.backup(source).await(source.put("k", "1"))
	b.signal(syscall.SIGSTOP) // so that the compaction always comes first
	deleted := source.deletePrefix("/deleted/")
	tc.Value(source.client.Compact(t.Context(), source.put("k", "2")))(t)
	b.signal(syscall.SIGCONT)
	b.await(source.put("k", "3")).stop()
	r.expectNoHole()
	r.expect("k=1", toRevision(deleted))
}

// readBacklog lets a backup read a backlog of large values on etcd, and returns its peak memory in MiB.
func readBacklog(t *testing.T, r *repository, mib, valueBytes int) int64 {
	source := newCluster(t, tc.Etcd(t), 1, "--quota-backend-bytes=68719476736", "--unsafe-no-fsync", tc.SlowRequests).start()
	defer source.wipe()
	r.backup(source).await(source.put("k", "first")).stop()
	random := rand.NewChaCha8([32]byte{})
	group, ctx := errgroup.WithContext(t.Context())
	group.SetLimit(8)
	for range mib << 20 / valueBytes {
		value := randomValue(random, valueBytes)
		group.Go(func() error { _, err := source.client.Put(ctx, "k", value); return err })
	}
	tc.Must(t, group.Wait())
	last := source.put("k", "last")
	b := r.backup(source)
	b.awaitMetric("braid_backup_revision", patience*time.Duration(1+mib/32), func(v float64) bool { return v >= float64(last) })
	peak := b.PeakRSS() >> 20
	b.stop()
	r.expectNoHole()
	return peak
}

// etcd would send this backlog as one response, which is refused, so it has to come from a snapshot.
func TestBacklogOfLargeValues(t *testing.T) {
	r := newRepository(t)
	readBacklog(t, r, 36, 1<<20)
	r.expect("k=last")
}

func TestMeasureBacklog(t *testing.T) {
	open := measured(t)
	for size := range strings.SplitSeq(*sizes, ",") {
		t.Logf("a backlog of %s MiB: peak memory %d MiB", size, readBacklog(t, open(), tc.Value(strconv.Atoi(size))(t), *backlogValue))
	}
}
