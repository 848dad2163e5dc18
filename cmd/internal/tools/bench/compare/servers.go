package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/delay"
	"braid/cmd/internal/tools/cluster"
	"braid/cmd/internal/tools/freeport"
)

// Names of systems.
const (
	Multi  = "multi"  // braid, many raft groups
	Single = "single" // braid, one raft group
	Before = "before" // another build of braid, many raft groups
	Etcd   = "etcd"
	Tuned  = "etcd-tuned" // etcd with the GC and timer settings of braid
)

// System is a program in a mode.
type System struct {
	Name       string
	Binary     string
	Env        []string
	TimerSlack time.Duration // that its nodes inherit; 0 leaves it alone
}

func (s System) isEtcd() bool { return s.Name == Etcd || s.Name == Tuned }

// args are the flags of its nodes. With placed its leaders stay where they are put.
func (s System) args(splits []string, placed bool) []string {
	switch {
	case s.Name == Single:
		return []string{"--single-group"}
	case s.isEtcd():
		return []string{"--quota-backend-bytes=34359738368"} // most stages never compact
	case len(splits) == 0:
		return nil
	}
	args := []string{"--region-split-keys=" + strings.Join(splits, ",")}
	if placed {
		args = append(args, "--region-leaders=apart")
	}
	return args
}

// servers is a running cluster of a system.
type servers struct {
	system System
	dir    string
	opts   cluster.Options
	state  *cluster.State
	delays *delay.Injector // or nil
	keep   bool            // the data outlives the run
	// endedReads is what the processes before the last restart read from the device.
	endedReads int64
}

// start starts nodes of a system with their data below dir.
// configure, if not nil, is called first.
func start(ctx context.Context, sys System, nodes int, dir string, args []string, configure func(*servers) error) (*servers, error) {
	base, err := freeport.Range(2 * nodes)
	if err != nil {
		return nil, err
	}
	s := &servers{system: sys, dir: dir, opts: cluster.Options{Dir: dir, Nodes: nodes, BasePort: base, Binary: sys.Binary, Args: args, Env: sys.Env, DieWithThread: true, Out: io.Discard}}
	if configure != nil {
		err = configure(s)
	}
	if err == nil {
		err = s.launch(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("starting %s: %w", sys.Name, errors.Join(err, s.remove()))
	}
	return s, nil
}

// launch starts the nodes that do not run, and waits until all are ready.
func (s *servers) launch(ctx context.Context) error {
	launch := func() error {
		return withTimerSlack(s.system.TimerSlack, func() error {
			state, err := cluster.Start(ctx, s.opts)
			if err == nil {
				s.state = state
			}
			return err
		})
	}
	if s.delays != nil {
		return s.delays.Do(launch) // its thread ends only in remove
	}
	done := make(chan error)
	lastingThread() <- func() { done <- launch() }
	return <-done
}

// lastingThread runs functions on a thread that ends only with the process. The runtime may end any other thread
// sooner, and the nodes that it had started would be killed.
var lastingThread = sync.OnceValue(func() chan<- func() {
	work := make(chan func())
	go func() {
		runtime.LockOSThread()
		for f := range work {
			f()
		}
	}()
	return work
})

// stop ends the nodes and removes their data; it does its work also when the run was interrupted.
func (s *servers) stop() error {
	err := s.kill() // nothing of theirs is needed any more
	return errors.Join(err, s.remove())
}

// renew replaces the cluster with an empty one of the same flags.
func (s *servers) renew(ctx context.Context) error {
	if err := s.stop(); err != nil {
		return err
	}
	dir, err := freshDir(filepath.Dir(s.dir), s.system.Name)
	if err != nil {
		return err
	}
	next, err := start(ctx, s.system, s.opts.Nodes, dir, s.opts.Args, nil)
	if err != nil {
		return err
	}
	*s = *next
	return nil
}

// remove frees what stopped nodes leave behind.
func (s *servers) remove() (err error) {
	if s.delays != nil {
		err = s.delays.Close()
	}
	if s.keep {
		return err
	}
	return errors.Join(err, os.RemoveAll(s.dir))
}

// kill is kill -9 for all nodes; it returns when they have gone.
func (s *servers) kill() error { return s.end(syscall.SIGKILL) }

// end sends a signal to all nodes and returns when they have gone.
func (s *servers) end(signal syscall.Signal) error {
	s.endedReads = max(s.endedReads, s.readCounter().bytes)
	for _, n := range s.state.Nodes {
		if !n.Process.Alive() {
			continue
		}
		if err := syscall.Kill(n.Process.PID, signal); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("%s of %s: %w", n.Name, s.system.Name, err)
		}
	}
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	gone := time.Now().Add(goneTimeout)
	for _, n := range s.state.Nodes {
		// A process whose first thread has ended may still have others in a system call, a sync for
		// example, and they keep its ports.
		for n.Process.Alive() || !free(n.Client) || !free(n.Peer) {
			if time.Now().After(gone) {
				return fmt.Errorf("%s of %s was told to end and still holds its ports after %s", n.Name, s.system.Name, goneTimeout)
			}
			<-tick.C
		}
	}
	return nil
}

// goneTimeout bounds the wait for killed processes to let go of their ports.
const goneTimeout = 30 * time.Second

// free says whether nobody listens on the port of a URL.
func free(url string) bool {
	l, err := net.Listen("tcp", strings.TrimPrefix(url, "http://"))
	if err != nil {
		return false
	}
	return l.Close() == nil
}

// restart starts killed nodes again and says how long it took until all were ready.
func (s *servers) restart(ctx context.Context) (time.Duration, error) {
	began := time.Now()
	if err := s.launch(ctx); err != nil {
		return 0, fmt.Errorf("restarting %s: %w", s.system.Name, err)
	}
	return time.Since(began), nil
}

func (s *servers) target() bench.Target {
	var t bench.Target
	for _, n := range s.state.Nodes {
		t.Endpoints = append(t.Endpoints, strings.TrimPrefix(n.Client, "http://"))
	}
	return t
}

func (s *servers) dial(ctx context.Context, conns int) ([]*clientv3.Client, error) {
	t := s.target()
	return t.Dial(ctx, conns)
}

// usage is what the servers have used so far, all nodes together.
type usage struct {
	cpu          time.Duration
	syncs        float64
	rss          int64         // bytes, now
	generatorCPU time.Duration // of this process
	reads        readCounter
}

func (s *servers) usage(ctx context.Context) (usage, error) {
	u, err := s.processUsage(ctx)
	if err == nil {
		u.syncs, err = s.metric(ctx, "braid_raftstore_wal_sync_duration_seconds_count", "etcd_disk_wal_fsync_duration_seconds_count")
	}
	return u, err
}

// processUsage omits syncs. A saturated node serves its metrics too slowly for a short measurement.
func (s *servers) processUsage(context.Context) (u usage, err error) {
	for _, n := range s.state.Nodes {
		cpu, errCPU := processCPU(n.Process.PID)
		rss, errRSS := processMemory(n.Process.PID, "VmRSS")
		if err := cmp.Or(errCPU, errRSS); err != nil {
			return u, fmt.Errorf("failed to inspect the process of %s: %w", n.Name, err)
		}
		u.cpu, u.rss = u.cpu+cpu, u.rss+rss
	}
	u.reads = s.readCounter()
	u.generatorCPU, err = processCPU(os.Getpid())
	return u, err
}

// metric sums the first of the named metrics that exists over the nodes.
func (s *servers) metric(ctx context.Context, names ...string) (sum float64, err error) {
	each, err := s.metricByNode(ctx, names...)
	for _, v := range each {
		sum += v
	}
	return sum, err
}

func (s *servers) metricByNode(ctx context.Context, names ...string) (each []float64, err error) {
	for _, n := range s.state.Nodes {
		v, err := counter(ctx, n.Client+"/metrics", names...)
		if err != nil {
			return nil, err
		}
		each = append(each, v)
	}
	return each, nil
}

// ticksPerSecond is the unit of /proc's times, the same on every port of Linux that Go has.
const ticksPerSecond = 100

// processCPU is the user and system time that a process has used.
func processCPU(pid int) (time.Duration, error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	return parseCPU(string(stat))
}

// parseCPU reads a line of /proc/PID/stat.
func parseCPU(stat string) (time.Duration, error) {
	// The second field is the program's name in brackets and may contain spaces.
	_, afterName, _ := strings.CutLast(stat, ")")
	fields := strings.Fields(afterName)
	if len(fields) < 13 {
		return 0, fmt.Errorf("/proc stat line with %d fields", len(fields))
	}
	var ticks int64
	for _, f := range fields[11:13] { // utime, stime
		t, err := strconv.ParseInt(f, 10, 64)
		if err != nil {
			return 0, err
		}
		ticks += t
	}
	return time.Duration(ticks) * time.Second / ticksPerSecond, nil
}

// processMemory reads a field of /proc/PID/status, in bytes.
func processMemory(pid int, field string) (int64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(status), "\n"+field+":")
	var kib int64
	if _, err := fmt.Sscan(rest, &kib); err != nil {
		return 0, fmt.Errorf("failed to read %s of process %d: %w", field, pid, err)
	}
	return kib << 10, nil
}

// counter reads the first of the named metrics that a node has, summed over its labels.
func counter(ctx context.Context, url string, names ...string) (float64, error) {
	sums, err := scrape(ctx, url, names...)
	if err != nil {
		return 0, err
	}
	for _, name := range names {
		if v, ok := sums[name]; ok {
			return v, nil
		}
	}
	return 0, fmt.Errorf("%s has none of the metrics %s", url, strings.Join(names, ", "))
}

// scrape reads those of the named metrics that a node has.
func scrape(ctx context.Context, url string, names ...string) (map[string]float64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept-Encoding", "identity") // compression would take the node's CPU
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return sumMetrics(resp.Body, names)
}

// sumMetrics reads Prometheus' text format. A name with a label, as in NAME{kind="x"}, selects that series.
func sumMetrics(r io.Reader, names []string) (map[string]float64, error) {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(r)
	if err != nil {
		return nil, fmt.Errorf("failed to parse metrics: %w", err)
	}
	samples, err := expfmt.ExtractSamples(&expfmt.DecodeOptions{}, slices.Collect(maps.Values(families))...)
	sums := map[string]float64{}
	for _, s := range samples {
		family, series := string(s.Metric[model.MetricNameLabel]), s.Metric.String()
		for _, name := range names {
			if name == family || name == series {
				sums[name] += float64(s.Value)
			}
		}
	}
	return sums, err
}

// device is the block device below a directory.
type device struct{ major, minor uint64 }

// deviceOf finds the device that holds dir.
func deviceOf(dir string) (device, error) {
	var st syscall.Stat_t
	if err := syscall.Stat(dir, &st); err != nil {
		return device{}, err
	}
	// glibc's encoding of dev_t.
	dev := uint64(st.Dev)
	return device{major: dev>>8&0xfff | dev>>32&^0xfff, minor: dev&0xff | dev>>12&^0xff}, nil
}

// written is how many bytes the device has been given to write, by everybody.
func (d device) written() (int64, error) {
	stats, err := os.ReadFile("/proc/diskstats")
	if err != nil {
		return 0, err
	}
	return parseWritten(string(stats), d)
}

// settled waits until the device has written less than a megabyte in a second, or for a time at most,
// and returns what it has written.
func (d device) settled(ctx context.Context, most time.Duration) (int64, error) {
	last, err := d.written()
	for end := time.Now().Add(most); err == nil && time.Now().Before(end); {
		if err := bench.Pause(ctx, time.Second); err != nil {
			return 0, err
		}
		before := last
		if last, err = d.written(); last-before < 1<<20 {
			break
		}
	}
	return last, err
}

// parseWritten reads /proc/diskstats.
func parseWritten(stats string, d device) (int64, error) {
	for line := range strings.Lines(stats) {
		f := strings.Fields(line)
		if len(f) < 10 || f[0] != strconv.FormatUint(d.major, 10) || f[1] != strconv.FormatUint(d.minor, 10) {
			continue
		}
		const sector = 512 // bytes, in this file always
		sectors, err := strconv.ParseInt(f[9], 10, 64)
		return sectors * sector, err
	}
	return 0, fmt.Errorf("/proc/diskstats has no device %d:%d: the directory is not on a disk of its own kind (tmpfs, overlay); use --dir", d.major, d.minor)
}

// freshDir makes a new directory for a cluster.
func freshDir(dir, name string) (string, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	d, err := os.MkdirTemp(dir, name+"-")
	return filepath.Clean(d), err
}
