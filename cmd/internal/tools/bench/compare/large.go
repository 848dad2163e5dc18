package compare

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/tools/bench"
)

// largeSpace has --gib of values.
func largeSpace(p params) int64 { return int64(p.GiB*gib) / int64(p.ValueSize) }

// largeStore fills a cluster with incompressible values, compares a small store with the full one, and restarts it.
func largeStore(ctx context.Context, s *side) ([]value, error) {
	all := s.load("put")
	all.Mix, all.RangeKeys, all.TxnKeys, all.TxnParts = []bench.Share{one("put"), one("get")}, 1, 1, 1
	// The small store has at most a GiB, spread over the whole key space.
	first := all
	first.Keys.Space = min(gib/int64(s.ValueSize), s.space/4)
	first.Keys.Step = s.space / first.Keys.Space
	small, _, err := s.fillAndSend(ctx, first)
	if err != nil {
		return nil, err
	}
	full, writing, err := s.fillAndSend(ctx, all)
	if err != nil {
		return nil, err
	}
	values := []value{writing}
	row := func(name, unit string, of func(*result) float64) {
		higher := unit == "/s"
		values = append(values,
			value{name: fmt.Sprintf("%s, with %d MiB", name, first.Keys.Space*int64(s.ValueSize)/mib), unit: unit, value: of(small), higher: higher, failed: small.Failed()},
			value{name: fmt.Sprintf("%s, with %g GiB", name, s.GiB), unit: unit, value: of(full), higher: higher, failed: full.Failed()},
			value{name: name + ", large / small store", unit: "×", value: of(full) / of(small), higher: higher})
	}
	for _, kind := range []string{"put", "get"} {
		row(kind+" p50", "ms", func(r *result) float64 { return r.Kind(kind).Latency.P50 })
		row(kind+" p99", "ms", func(r *result) float64 { return r.Kind(kind).Latency.P99 })
	}
	row("puts", "/s", func(r *result) float64 { return r.Kind("put").PerSecond })
	nodes, err := s.describeNodes(ctx)
	if err != nil {
		return values, err
	}
	recovery, err := s.recovery(ctx, "a count of all keys", func(ctx context.Context, conns []*clientv3.Client) error {
		resp, err := conns[0].Get(ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err == nil && resp.Count != s.space {
			err = fmt.Errorf("the store has %d keys instead of %d", resp.Count, s.space)
		}
		return err
	})
	return slices.Concat(values, nodes, recovery), err
}

// fillAndSend writes a load's keys, pauses, and measures the load. It also returns a row about the writing.
func (s *side) fillAndSend(ctx context.Context, l bench.Load) (*result, value, error) {
	took, retries, err := s.fillNoting(ctx, l)
	if err != nil {
		return nil, value{}, err
	}
	if err := bench.Pause(ctx, s.Settle); err != nil {
		return nil, value{}, err
	}
	o := s.options(s.Clients, s.Duration)
	o.Connections = s.Conns
	r, err := s.send(ctx, l, o)
	if err == nil && (r.Kind("put").Latency.Max == 0 || r.Kind("get").Latency.Max == 0) {
		err = errors.New("no put or no get was measured; raise --duration")
	}
	return r, value{name: fmt.Sprintf("writing %g GiB in values of %d bytes", s.GiB, s.ValueSize), unit: "s", value: took.Seconds(), failed: retries}, err
}

func (s *side) describeNodes(ctx context.Context) (values []value, err error) {
	for _, n := range s.state.Nodes {
		const keys = "etcd_debugging_mvcc_keys_total"
		metrics, errMetrics := s.subset(n).totals(ctx, keys, groupsMetric)
		data, errData := dirBytes(filepath.Join(s.dir, n.DataDir))
		wal, errWAL := dirBytes(filepath.Join(s.dir, n.DataDir, "wal"))
		u, errUsage := s.subset(n).usage()
		if err := errors.Join(errMetrics, errData, errWAL, errUsage); err != nil {
			return nil, err
		}
		values = append(values,
			value{name: n.Name + ": share of keys", unit: "%", value: 100 * metrics[keys] / float64(s.space)},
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
