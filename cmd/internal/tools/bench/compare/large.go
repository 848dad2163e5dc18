package compare

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/tools/bench"
	"braid/internal/backoff"
)

const (
	// Between the measured windows, bulkClients send transactions of adjacent keys.
	bulkClients  = 16
	bulkKeysMax  = 100
	bulkBytesMax = 512 << 10
)

// filler writes the keys numbered [0, total). The first and the last window keys are measured.
type filler struct {
	*side
	retryingClient
	total, window, batch int64
	written              atomic.Int64
}

// latencies are those of one window, in ascending order.
type latencies struct {
	puts, gets []time.Duration
	took       time.Duration
}

// largeStore fills a cluster with incompressible values, compares the first GiB with the last, and restarts it.
func largeStore(ctx context.Context, s *side) ([]value, error) {
	conns, err := s.dial(ctx, s.Conns)
	if err != nil {
		return nil, err
	}
	defer bench.CloseAll(conns)
	size := int64(s.ValueSize)
	f := &filler{side: s, total: int64(s.GiB*gib) / size, batch: max(min(bulkKeysMax, bulkBytesMax/size), 1)}
	f.conns, f.window = conns, min(gib/size, f.total/4)
	values, err := f.fill(ctx)
	if err != nil {
		return nil, err
	}
	nodes, err := f.describeNodes(ctx)
	if err != nil {
		return values, err
	}
	recovery, err := s.recovery(ctx, "1,000 random reads", func(ctx context.Context, conns []*clientv3.Client) error {
		f.conns = conns // the old ones are backing off
		return bench.Each(ctx, 20, 1000, func(ctx context.Context, client int, _ int64) error {
			_, err := f.get(ctx, client, rand.Int64N(f.total))
			return err
		})
	})
	return slices.Concat(values, nodes, recovery), err
}

func (f *filler) fill(ctx context.Context) ([]value, error) {
	var reporter sync.WaitGroup
	defer reporter.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	reporter.Go(func() {
		for backoff.Sleep(ctx, 15*time.Second) == nil {
			line := fmt.Sprintf("%.2f of %g GiB, %d failed requests", float64(f.written.Load())*float64(f.ValueSize)/gib, f.GiB, f.failed.Load())
			if err := f.lastErr.Swap(nil); err != nil {
				line += fmt.Sprintf(", most recently: %v", *err)
			}
			f.note(line)
		}
	})
	began := time.Now()
	first, err := f.measure(ctx, 0)
	if err != nil {
		return nil, err
	}
	if err := f.bulk(ctx); err != nil {
		return nil, err
	}
	if err := backoff.Sleep(ctx, f.Settle); err != nil {
		return nil, err
	}
	last, err := f.measure(ctx, f.total-f.window)
	if err != nil {
		return nil, err
	}
	values := []value{{name: fmt.Sprintf("writing %g GiB in values of %d bytes", f.GiB, f.ValueSize), unit: "s", value: time.Since(began).Seconds(), failed: f.failed.Load()}}
	row := func(name, unit string, first, last float64) {
		size, higher := f.window*int64(f.ValueSize)/mib, unit == "/s"
		values = append(values,
			value{name: fmt.Sprintf("%s, first %d MiB", name, size), unit: unit, value: first, higher: higher},
			value{name: fmt.Sprintf("%s, last %d MiB", name, size), unit: unit, value: last, higher: higher},
			value{name: name + ", last / first", unit: "×", value: last / first, higher: higher})
	}
	for _, percent := range []int64{50, 99} {
		i := f.window * percent / 100
		row(fmt.Sprintf("put p%d", percent), "ms", 1000*first.puts[i].Seconds(), 1000*last.puts[i].Seconds())
		row(fmt.Sprintf("get p%d", percent), "ms", 1000*first.gets[i].Seconds(), 1000*last.gets[i].Seconds())
	}
	row("puts", "/s", float64(f.window)/first.took.Seconds(), float64(f.window)/last.took.Seconds())
	return values, nil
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
	b := make([]byte, f.ValueSize+8)
	for i := 0; i < f.ValueSize; i += 8 {
		binary.LittleEndian.PutUint64(b[i:], rand.Uint64())
	}
	return string(b[:f.ValueSize])
}

// measure writes one window of keys.
func (f *filler) measure(ctx context.Context, from int64) (latencies, error) {
	l := latencies{puts: make([]time.Duration, f.window), gets: make([]time.Duration, f.window)}
	began, stride := time.Now(), int64(f.Clients)
	err := bench.Each(ctx, f.Clients, stride, func(ctx context.Context, client int, first int64) (err error) {
		for i := first; i < f.window; i += stride {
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
	return bench.Each(ctx, bulkClients, (end-f.window+f.batch-1)/f.batch, func(ctx context.Context, client int, batch int64) error {
		var puts []clientv3.Op
		first := f.window + batch*f.batch
		for n := first; n < min(first+f.batch, end); n++ {
			puts = append(puts, clientv3.OpPut(f.key(n), f.value()))
		}
		_, _, err := f.do(ctx, client, clientv3.OpTxn(nil, puts, nil))
		f.written.Add(int64(len(puts)))
		return err
	})
}

func (f *filler) get(ctx context.Context, client int, n int64) (time.Duration, error) {
	resp, took, err := f.do(ctx, client, clientv3.OpGet(f.key(n)))
	if err == nil && (len(resp.Get().Kvs) != 1 || len(resp.Get().Kvs[0].Value) != f.ValueSize) {
		err = fmt.Errorf("acknowledged key %s is missing or has another size", f.key(n))
	}
	return took, err
}

// retryingClient retries and counts failed requests. Latencies include the retries.
type retryingClient struct {
	conns   []*clientv3.Client
	failed  atomic.Int64
	lastErr atomic.Pointer[error]
}

func (c *retryingClient) do(ctx context.Context, client int, op clientv3.Op) (resp clientv3.OpResponse, took time.Duration, err error) {
	began := time.Now()
	err = bench.Retry(ctx, &c.failed, func(ctx context.Context) (err error) {
		if resp, err = c.conns[client%len(c.conns)].Do(ctx, op); err != nil {
			c.lastErr.Store(new(err))
		}
		return err
	})
	return resp, time.Since(began), err
}

func (f *filler) describeNodes(ctx context.Context) (values []value, err error) {
	for _, n := range f.state.Nodes {
		const keys = "etcd_debugging_mvcc_keys_total"
		metrics, errMetrics := f.subset(n).totals(ctx, keys, groupsMetric)
		data, errData := dirBytes(filepath.Join(f.dir, n.DataDir))
		wal, errWAL := dirBytes(filepath.Join(f.dir, n.DataDir, "wal"))
		u, errUsage := f.subset(n).usage()
		if err := errors.Join(errMetrics, errData, errWAL, errUsage); err != nil {
			return nil, err
		}
		values = append(values,
			value{name: n.Name + ": share of keys", unit: "%", value: 100 * metrics[keys] / float64(f.total)},
			value{name: n.Name + ": Raft groups", unit: unitCount, value: metrics[groupsMetric]},
			value{name: n.Name + ": data directory", unit: "MiB", value: float64(data) / mib},
			value{name: n.Name + ": of which WAL", unit: "MiB", value: float64(wal) / mib},
			value{name: n.Name + ": peak RSS", unit: "MiB", value: u.peakRSS},
			value{name: n.Name + ": CPU time", unit: "s", value: u.cpu.Seconds()})
	}
	return values, nil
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
