package pitr

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/tests/etcdbin"
)

var backlogValue = flag.Int("pitr.value", 16<<10, "bytes of each value in the measured backlog")

const bulkOps = 5000

// slowRequests lengthens etcd's request timeout, which a large deletion exceeds on a busy machine.
const slowRequests = "--election-timeout=30000"

var bulkTransactions = fmt.Sprint("--max-txn-ops=", bulkOps)

// putMany writes a multiple of bulkOps keys, and returns the last revision.
func (c *cluster) putMany(prefix string, keys int) (rev int64) {
	c.t.Helper()
	for first := 0; first < keys; first += bulkOps {
		ops := make([]clientv3.Op, bulkOps)
		for i := range ops {
			ops[i] = clientv3.OpPut(fmt.Sprintf("%s%020d", prefix, first+i), "v")
		}
		rev = get(c.client.Txn(c.t.Context()).Then(ops...).Commit())(c.t).Header.Revision
	}
	return rev
}

func (c *cluster) deletePrefix(prefix string) int64 {
	c.t.Helper()
	return get(c.client.Delete(c.t.Context(), prefix, clientv3.WithPrefix()))(c.t).Header.Revision
}

func (r *repository) expectNoHole() {
	r.t.Helper()
	if ranges := r.list(); len(ranges) != 1 || ranges[0].AfterHole {
		r.t.Fatalf("listed %+v", ranges)
	}
}

// Asked for fragments, etcd would need minutes for each watch of the deletion.
func TestLargeDeletionOnEtcd(t *testing.T) {
	source, r := newCluster(t, get(etcdbin.Etcd())(t), 1, bulkTransactions, slowRequests).start(), newRepository(t)
	b := r.backup(source).await(source.put("k", "1"))
	b.await(source.putMany("/deleted/", 100_000))
	before := source.cpu()
	b.await(source.deletePrefix("/deleted/")).stop()
	r.backup(source).await(source.put("k", "2")).stop()
	t.Logf("etcd used %v of CPU for the keys, and %v for the deletion and a restart of the backup", before, source.cpu()-before)
	r.expectNoHole()
	r.expect("k=2")
}

func TestCompactionAfterLargeDeletion(t *testing.T) {
	source, r := newBraid(t, 1, bulkTransactions).start(), newRepository(t)
	source.putMany("/deleted/", 30_000)
	b := r.backup(source).await(source.put("k", "1"))
	b.signal(syscall.SIGSTOP) // so that the compaction always comes first
	deleted := source.deletePrefix("/deleted/")
	get(source.client.Compact(t.Context(), source.put("k", "2")))(t)
	b.signal(syscall.SIGCONT)
	b.await(source.put("k", "3")).stop()
	r.expectNoHole()
	r.expect("k=1", toRevision(deleted))
}

// readBacklog lets a backup read a backlog of large values on etcd, and returns its peak memory in MiB.
func readBacklog(t *testing.T, r *repository, mib, valueBytes int) int {
	source := newCluster(t, get(etcdbin.Etcd())(t), 1, "--quota-backend-bytes=68719476736", "--unsafe-no-fsync", slowRequests).start()
	defer source.wipe()
	r.backup(source).await(source.put("k", "first")).stop()
	random := rand.NewChaCha8([32]byte{})
	group, ctx := errgroup.WithContext(t.Context())
	group.SetLimit(8)
	for range mib << 20 / valueBytes {
		value := randomValue(random, valueBytes)
		group.Go(func() error { _, err := source.client.Put(ctx, "k", value); return err })
	}
	must(t, group.Wait())
	last := source.put("k", "last")
	b := r.backup(source)
	b.awaitMetric("braid_backup_revision", patience*time.Duration(1+mib/32), func(v float64) bool { return v >= float64(last) })
	peak := peakMiB(b.cmd.Process.Pid)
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
		t.Logf("a backlog of %s MiB: peak memory %d MiB", size, readBacklog(t, open(), get(strconv.Atoi(size))(t), *backlogValue))
	}
}
