package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
)

const (
	gib = 1 << 30
	// Between the measured windows, bulkClients send transactions of adjacent keys.
	bulkClients  = 16
	bulkKeysMax  = 100
	bulkBytesMax = 512 << 10
	// A failed request is counted, and retried for retryFor. Its latency includes the retries.
	retryFor = 2 * time.Minute
)

// filler writes the keys numbered [0, total). The first and the last window keys are measured.
type filler struct {
	options
	conns                []*clientv3.Client
	total, window, batch int64
	written, failed      atomic.Int64
}

// latencies are those of one window, in ascending order.
type latencies struct {
	puts, gets []time.Duration
	took       time.Duration
}

// measureLarge fills a cluster with incompressible values, compares the first GiB with the last, and restarts it.
func measureLarge(ctx context.Context, o options, p program) (text string, err error) {
	if o.valueBytes < 1 || o.clients < 1 || o.conns < 1 || o.gib*gib < 4*float64(o.valueBytes) {
		return "", errors.New("-value, -clients and -conns must be positive, and -gib must hold at least four values")
	}
	p.args = append([]string{"--region-replicas=3"}, o.nodeFlags...)
	cluster, stop, err := startCluster(ctx, o, p, o.nodes)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, stop()) }()
	conns, closeAll, err := dial(cluster, o.conns)
	if err != nil {
		return "", err
	}
	defer closeAll()
	size := int64(o.valueBytes)
	f := &filler{options: o, conns: conns, total: int64(o.gib*gib) / size, batch: max(min(bulkKeysMax, bulkBytesMax/size), 1)}
	f.window = min(gib/size, f.total/4)
	var out strings.Builder
	if err = f.fill(ctx, &out); err == nil {
		err = f.describeNodes(ctx, &out, cluster)
	}
	if err == nil {
		err = f.restart(ctx, &out, cluster)
	}
	if err != nil {
		fmt.Fprint(os.Stderr, out.String())
		for _, n := range cluster.Nodes {
			fmt.Fprintf(os.Stderr, "log of %s:\n%s\n", n.Name, n.LogTail())
		}
	}
	return out.String(), err
}

func (f *filler) fill(ctx context.Context, out *strings.Builder) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	began := time.Now()
	go func() {
		for proc.Wait(ctx, 15*time.Second) == nil {
			fmt.Fprintf(os.Stderr, "%s: %.2f of %g GiB, %d failed requests\n", time.Since(began).Round(time.Second),
				float64(f.written.Load())*float64(f.valueBytes)/gib, f.gib, f.failed.Load())
		}
	}()
	first, err := f.measure(ctx, 0)
	if err != nil {
		return err
	}
	if err := f.bulk(ctx); err != nil {
		return err
	}
	if err := proc.Wait(ctx, f.settle); err != nil {
		return err
	}
	last, err := f.measure(ctx, f.total-f.window)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "%d nodes, %g GiB in %d values of %d random bytes, written in %s with %d failed requests. In the first and last %d MiB, "+
		"%d clients alternate a put of a new key and a get of a random existing one. The rest is written in transactions of %d keys, followed by a pause of %s.\n\n",
		f.nodes, f.gib, f.total, f.valueBytes, time.Since(began).Round(time.Second), f.failed.Load(), f.window*int64(f.valueBytes)/mib, f.clients, f.batch, f.settle)
	out.WriteString("| | first | last | last / first |\n|---|---|---|---|\n")
	row := func(name string, first, last float64) {
		fmt.Fprintf(out, "| %s | %.1f | %.1f | %.2f |\n", name, first, last, last/first)
	}
	for _, percent := range []int64{50, 99} {
		i := f.window * percent / 100
		row(fmt.Sprintf("put p%d, ms", percent), ms(first.puts[i]), ms(last.puts[i]))
		row(fmt.Sprintf("get p%d, ms", percent), ms(first.gets[i]), ms(last.gets[i]))
	}
	row("puts per second", float64(f.window)/first.took.Seconds(), float64(f.window)/last.took.Seconds())
	return nil
}

// key scatters single puts and bulk transactions evenly over the key space.
func (f *filler) key(n int64) string {
	var offset int64
	if n >= f.window && n < f.total-f.window {
		offset = (n - f.window) % f.batch
	}
	return fmt.Sprintf("/%016x/%02d", uint64(n-offset)*0x9e3779b97f4a7c15, offset)
}

func (f *filler) value() string {
	b := make([]byte, f.valueBytes+8)
	for i := 0; i < f.valueBytes; i += 8 {
		binary.LittleEndian.PutUint64(b[i:], rand.Uint64())
	}
	return string(b[:f.valueBytes])
}

// measure writes one window of keys.
func (f *filler) measure(ctx context.Context, from int64) (latencies, error) {
	l := latencies{puts: make([]time.Duration, f.window), gets: make([]time.Duration, f.window)}
	began, stride := time.Now(), int64(f.clients)
	err := inParallel(ctx, f.clients, func(ctx context.Context, client int) (err error) {
		for i := int64(client); i < f.window; i += stride {
			n := from + i
			if _, l.puts[i], err = f.do(ctx, client, clientv3.OpPut(f.key(n), f.value())); err != nil {
				return err
			}
			f.written.Add(1)
			old := rand.Int64N(n + 1)
			if old >= from {
				old += (n - old) % stride // in this window, only its own keys are known to exist
			}
			if l.gets[i], err = f.get(ctx, client, old); err != nil {
				return err
			}
		}
		return nil
	})
	l.took = time.Since(began)
	slices.Sort(l.puts)
	slices.Sort(l.gets)
	return l, err
}

// bulk writes the keys between the windows.
func (f *filler) bulk(ctx context.Context) error {
	end := f.total - f.window
	return inParallel(ctx, bulkClients, func(ctx context.Context, client int) error {
		for first := f.window + int64(client)*f.batch; first < end; first += bulkClients * f.batch {
			var puts []clientv3.Op
			for n := first; n < min(first+f.batch, end); n++ {
				puts = append(puts, clientv3.OpPut(f.key(n), f.value()))
			}
			if _, _, err := f.do(ctx, client, clientv3.OpTxn(nil, puts, nil)); err != nil {
				return err
			}
			f.written.Add(int64(len(puts)))
		}
		return nil
	})
}

func (f *filler) get(ctx context.Context, client int, n int64) (time.Duration, error) {
	resp, took, err := f.do(ctx, client, clientv3.OpGet(f.key(n)))
	if err == nil && (len(resp.Get().Kvs) != 1 || len(resp.Get().Kvs[0].Value) != f.valueBytes) {
		err = fmt.Errorf("acknowledged key %s is missing or has another size", f.key(n))
	}
	return took, err
}

func (f *filler) do(ctx context.Context, client int, op clientv3.Op) (clientv3.OpResponse, time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, retryFor)
	defer cancel()
	for began := time.Now(); ; {
		resp, err := f.conns[client%len(f.conns)].Do(ctx, op)
		if err == nil || proc.Wait(ctx, 100*time.Millisecond) != nil {
			return resp, time.Since(began), err
		}
		if f.failed.Add(1) <= 10 {
			fmt.Fprintln(os.Stderr, "retrying:", err)
		}
	}
}

func (f *filler) describeNodes(ctx context.Context, out *strings.Builder, c *proc.Cluster) error {
	out.WriteString("\n| node | share of keys | Raft groups | data directory | of which WAL | peak RSS | CPU time |\n|---|---|---|---|---|---|---|\n")
	for _, n := range c.Nodes {
		keys, errKeys := metric(ctx, n.Client, "etcd_debugging_mvcc_keys_total")
		groups, errGroups := metric(ctx, n.Client, "braid_raftstore_groups")
		data, errData := dirBytes(n.DataDir())
		wal, errWAL := dirBytes(filepath.Join(n.DataDir(), "wal"))
		rss, errRSS := n.PeakRSS()
		cpu, errCPU := n.CPU()
		if err := errors.Join(errKeys, errGroups, errData, errWAL, errRSS, errCPU); err != nil {
			return err
		}
		fmt.Fprintf(out, "| %s | %.1f %% | %.0f | %d MiB | %d MiB | %d MiB | %.0f s |\n",
			n.Name, 100*keys/float64(f.total), groups, data/mib, wal/mib, rss/mib, cpu.Seconds())
	}
	return nil
}

// restart kills all nodes, and measures the time until keys from all over the store can be read again.
func (f *filler) restart(ctx context.Context, out *strings.Builder, c *proc.Cluster) error {
	const readers, reads = 20, 50
	if err := c.Kill(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, retryFor)
	defer cancel()
	began := time.Now()
	if err := c.Start(ctx); err != nil {
		return err
	}
	ready := time.Since(began)
	conns, closeAll, err := dial(c, len(c.Nodes)) // the old ones are backing off
	if err != nil {
		return err
	}
	defer closeAll()
	f.conns = conns
	if err := inParallel(ctx, readers, func(ctx context.Context, client int) (err error) {
		for i := 0; i < reads && err == nil; i++ {
			_, err = f.get(ctx, client, rand.Int64N(f.total))
		}
		return err
	}); err != nil {
		return err
	}
	fmt.Fprintf(out, "\nRestart after kill -9 of all nodes: ready after %.1f s, %d random keys read after %.1f s.\n",
		ready.Seconds(), readers*reads, time.Since(began).Seconds())
	return nil
}

// inParallel runs n workers and returns the first error, which cancels the others.
func inParallel(ctx context.Context, n int, work func(ctx context.Context, worker int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			if err := work(ctx, i); err != nil {
				cancel(err)
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// dirBytes sums the files below a directory that is in use.
func dirBytes(dir string) (sum int64, err error) {
	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			sum += info.Size()
		} else if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	})
	return sum, err
}
