package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"google.golang.org/grpc"

	"braid/cmd/tests/proc"
	"braid/cmd/tests/scrape"
)

const (
	// judgedMin is the shortest run whose thirds each span several memtable flushes at the default rate.
	judgedMin  = 30 * time.Minute
	samplesMin = 24
	mib        = 1 << 20
)

// resources are what is sampled, from a metric or from the files below a directory of the node.
var resources = [...]struct {
	name, metric, dir string
	unit              float64
	// allowance is the growth that is not counted as a leak: about one step of the resource.
	allowance float64
	// ceiling replaces the trend for what a node frees in a lull and regrows over many minutes.
	ceiling float64
}{
	{name: "live heap MiB", metric: "go_memstats_heap_alloc_bytes", unit: mib, allowance: 16},
	{name: "resident MiB", metric: "process_resident_memory_bytes", unit: mib, allowance: 64},
	{name: "goroutines", metric: "go_goroutines", unit: 1, allowance: 20},
	{name: "open files", metric: "process_open_fds", unit: 1, allowance: 20},
	{name: "engine MiB", dir: "state", unit: mib, allowance: 64},
	{name: "WAL MiB", dir: "wal", unit: mib, ceiling: walMiB},
	{name: "disk MiB", dir: ".", unit: mib, ceiling: walMiB + reserveMiB + 128},
}

const (
	walMiB     = 7 * 64 // a busy node settles at six segments
	reserveMiB = 256
)

type usage [len(resources)]float64

// sample is the usage of all nodes at the end of a window.
type sample struct {
	at    time.Duration
	nodes [nodes]usage
}

// sample measures all nodes and rewrites samples.csv.
func (s *soak) sample(ctx context.Context, at time.Duration) error {
	next := sample{at: at}
	for i, n := range s.Cluster.Nodes {
		err := s.retry(ctx, "measure "+n.Name, func(ctx context.Context, _ *grpc.ClientConn) (err error) {
			next.nodes[i], err = measure(ctx, n, fmt.Sprintf("heap-%d.pprof", len(s.samples)+1))
			return err
		})
		if err != nil {
			return err
		}
	}
	s.samples = append(s.samples, next)
	csv := []byte("seconds,node")
	for _, r := range resources {
		csv = fmt.Append(csv, ",", r.name)
	}
	for _, sample := range s.samples {
		for i, u := range sample.nodes {
			csv = fmt.Appendf(csv, "\n%.0f,n%d", sample.at.Seconds(), i+1)
			for _, v := range u {
				csv = fmt.Appendf(csv, ",%.1f", v)
			}
		}
	}
	return os.WriteFile(filepath.Join(s.dir, "samples.csv"), append(csv, '\n'), 0o644)
}

// measure also saves a heap profile, whose garbage collection leaves only the live heap.
func measure(ctx context.Context, n *proc.Node, profileName string) (u usage, err error) {
	profile, err := get(ctx, n.ClientURL()+"/debug/pprof/heap?gc=1")
	if err != nil {
		return u, err
	}
	metrics, err := get(ctx, n.ClientURL()+"/metrics")
	if err != nil {
		return u, err
	}
	page, err := scrape.Parse(string(metrics))
	if err != nil {
		return u, err
	}
	for i, r := range resources {
		if r.metric == "" {
			u[i], err = allocatedBytes(filepath.Join(n.DataDir(), r.dir))
		} else {
			u[i], err = page.Value(r.metric)
		}
		if err != nil {
			return u, fmt.Errorf("%s: %w", r.name, err)
		}
		u[i] /= r.unit
	}
	return u, os.WriteFile(filepath.Join(n.Dir, profileName), profile, 0o644)
}

var httpClient = http.Client{Transport: &http.Transport{DisableKeepAlives: true, DisableCompression: true}}

func get(ctx context.Context, url string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	resp, err := httpClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", url, resp.Status)
	}
	return io.ReadAll(resp.Body)
}

func allocatedBytes(dir string) (sum float64, err error) {
	err = filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil {
			sum += float64(info.Sys().(*syscall.Stat_t).Blocks * 512)
		} else if path != dir && errors.Is(err, fs.ErrNotExist) {
			return nil // deleted meanwhile
		}
		return err
	})
	return sum, err
}

// compareUsage prints each resource by thirds of the run, and returns those that grew. The first
// third is left to caches. The median of the last may exceed the upper quartile of the second by the
// allowance: a sawtooth passes whatever its phase, and steady growth does not.
//
// Other nodes than the survivors start afresh every few minutes, so they are only reported.
func compareUsage(out io.Writer, samples []sample) (grown []string) {
	n := len(samples)
	if n < 3 {
		return nil
	}
	fmt.Fprintf(out, "\n%-20s %26s %8s %8s\n", "", "median of each third", "peak", "limit")
	for i, r := range resources {
		for node := range nodes {
			quantile := func(part []sample, q float64) float64 {
				var values []float64
				for _, s := range part {
					values = append(values, s.nodes[node][i])
				}
				slices.Sort(values)
				return values[int(q*float64(len(values)-1))]
			}
			name, second := fmt.Sprintf("n%d %s", node+1, r.name), samples[n/3:2*n/3]
			last, limit := quantile(samples[2*n/3:], 0.5), cmp.Or(r.ceiling, quantile(second, 0.75)+r.allowance)
			fmt.Fprintf(out, "%-20s %8.0f %8.0f %8.0f %8.0f", name, quantile(samples[:n/3], 0.5), quantile(second, 0.5), last, quantile(samples, 1))
			if node < survivors {
				fmt.Fprintf(out, " %8.0f", limit)
				if last > limit {
					grown = append(grown, name)
				}
			}
			fmt.Fprintln(out)
		}
	}
	return grown
}
