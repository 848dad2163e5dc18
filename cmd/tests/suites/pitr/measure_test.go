package pitr

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/tests/proc"
	"braid/cmd/tests/s3server"
	tc "braid/cmd/tests/testcluster"
)

// The measurements print figures, and fail only if something does not work.
var (
	measure  = flag.Bool("pitr.measure", false, "run the measurements")
	useS3    = flag.Bool("pitr.s3", false, "measure with SeaweedFS instead of a directory")
	nodes    = flag.Int("pitr.nodes", 3, "nodes under the load")
	rate     = flag.Int("pitr.rate", 2000, "writes per second")
	rounds   = flag.Int("pitr.rounds", 5, "pairs of runs with and without the backup")
	duration = flag.Duration("pitr.duration", time.Minute, "length of a run")
	sizes    = flag.String("pitr.mib", "1024,10240", "data sizes in MiB at which to measure memory")
)

const defaultInterval = "--interval=2s"

// measured returns a function that makes encrypted repositories.
func measured(t *testing.T) func() *repository {
	if !*measure {
		t.Skip("needs -pitr.measure")
	}
	identity, _ := newKey(t)
	var server *s3server.Server
	if *useS3 {
		server = s3server.Start(t)
	}
	made := 0
	return func() *repository {
		r := newRepository(t)
		if made++; server != nil {
			r.location, r.flags, r.env = server.URL(fmt.Sprint("r", made)), server.Flags(), server.Env()
		}
		r.flags = append(r.flags, "--identity-file", identity)
		return r
	}
}

func randomValue(source *rand.ChaCha8, size int) string {
	value := make([]byte, size)
	_, _ = source.Read(value) // never fails
	return string(value)
}

// writes are the acknowledged writes of a run.
type writes struct {
	mu    sync.Mutex
	acked map[int64]time.Time // by revision
}

// load writes at the rate, whether or not earlier writes have returned.
func (w *writes) load(ctx context.Context, c *clientv3.Client) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(*rate)
	random, began := rand.NewChaCha8([32]byte{}), time.Now()
	for i := 0; time.Since(began) < *duration && ctx.Err() == nil; i++ {
		time.Sleep(time.Until(began.Add(time.Duration(i) * time.Second / time.Duration(*rate))))
		key, value := fmt.Sprintf("/load/%05d", random.Uint64()%100_000), randomValue(random, 256)
		group.Go(func() error {
			resp, err := c.Put(ctx, key, value)
			if err == nil {
				w.mu.Lock()
				defer w.mu.Unlock()
				w.acked[resp.Header.Revision] = time.Now()
			}
			return err
		})
	}
	return group.Wait()
}

// lag returns how long ago the first write beyond a revision was acknowledged.
func (w *writes) lag(stored int64) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if at, ok := w.acked[stored+1]; ok {
		return time.Since(at)
	}
	return 0
}

func TestMeasureLagAndCPU(t *testing.T) {
	open := measured(t)
	var ratios []float64
	var worst time.Duration
	run := func(withBackup bool) time.Duration {
		source, w := newBraid(t, *nodes).start(), &writes{acked: map[int64]time.Time{}}
		defer source.wipe()
		var b *backup
		if withBackup {
			b = open().backup(source, defaultInterval).await(1)
			defer b.stop()
		}
		cpu, began, done := source.CPU(), time.Now(), make(chan error, 1)
		go func() { done <- w.load(t.Context(), source.client) }()
		var lag time.Duration
		var age float64
		for len(done) == 0 {
			if tc.Must(t, proc.Wait(t.Context(), 100*time.Millisecond)); b != nil {
				lag = max(lag, w.lag(int64(tc.Value(tc.Metric(t.Context(), b.url, "braid_backup_revision"))(t))))
				age = max(age, tc.Value(tc.Metric(t.Context(), b.url, "braid_backup_age_seconds"))(t))
			}
		}
		tc.Must(t, <-done)
		perWrite := (source.CPU() - cpu) / time.Duration(len(w.acked))
		text := fmt.Sprintf("%.0f writes/s, %v of server CPU per write", float64(len(w.acked))/time.Since(began).Seconds(), perWrite)
		if worst = max(worst, lag); b != nil {
			text += fmt.Sprintf("; with the backup: highest lag %v, highest age %.2fs, its own CPU %.2fs", lag.Round(time.Millisecond), age, tc.Value(tc.Metric(t.Context(), b.url, "process_cpu_seconds_total"))(t))
		}
		t.Log(text)
		return perWrite
	}
	for round := range *rounds {
		cost := map[bool]time.Duration{}
		for _, withBackup := range []bool{round%2 == 0, round%2 != 0} {
			cost[withBackup] = run(withBackup)
		}
		ratios = append(ratios, float64(cost[true])/float64(cost[false]))
	}
	slices.Sort(ratios)
	t.Logf("highest lag %v; server CPU per write with the backup, relative to without: median %.3f of %.3f",
		worst.Round(time.Millisecond), (ratios[len(ratios)/2]+ratios[(len(ratios)-1)/2])/2, ratios)
}

// Half of the data is in the full backup and half in the log, in no key order. Every key has a lease.
func TestMeasureMemory(t *testing.T) {
	open := measured(t)
	const valueBytes, keysPerTxn, forever = 1 << 10, 128, 24 * time.Hour
	for size := range strings.SplitSeq(*sizes, ",") {
		keys := tc.Value(strconv.Atoi(size))(t) << 20 / valueBytes
		source, r := newBraid(t, 1).start(), open()
		var leases [100]clientv3.LeaseID
		for i := range leases {
			leases[i] = tc.Value(source.client.Grant(t.Context(), int64(forever.Seconds())))(t).ID
		}
		random := rand.NewChaCha8([32]byte{})
		fillHalf := func() {
			group, ctx := errgroup.WithContext(t.Context())
			group.SetLimit(4)
			for i := 0; i < keys/2/keysPerTxn && ctx.Err() == nil; i++ {
				ops, prefix := make([]clientv3.Op, keysPerTxn), random.Uint64()
				for j := range ops {
					ops[j] = clientv3.OpPut(fmt.Sprintf("/%016x/%03d", prefix, j), randomValue(random, valueBytes), clientv3.WithLease(leases[i%len(leases)]))
				}
				group.Go(func() error {
					_, err := source.client.Txn(ctx).Then(ops...).Commit()
					return err
				})
			}
			tc.Must(t, group.Wait())
		}
		fillHalf()
		b := r.backup(source, defaultInterval)
		catchUp := func() {
			rev := source.revision()
			b.awaitMetric("braid_backup_revision", forever, func(v float64) bool { return v >= float64(rev) })
		}
		catchUp()
		afterFull := b.PeakRSS() >> 20
		fillHalf()
		catchUp()
		t.Logf("%s MiB: the backup's peak is %d MiB after the full backup, and %d MiB after the log", size, afterFull, b.PeakRSS()>>20)
		b.stop()
		source.wipe()

		began, cmd := time.Now(), r.command("restore", "--data-dir", source.Nodes[0].DataDir())
		peak := cmd.WaitForPeakRSS() >> 20
		cmd.Succeeds(fmt.Sprintf("with %d keys", keys))
		t.Logf("%s MiB: the restore's peak is %d MiB, and it took %v", size, peak, time.Since(began).Round(time.Millisecond))
		if source.wipe(); !*useS3 {
			tc.Must(t, os.RemoveAll(r.location))
		}
	}
}
