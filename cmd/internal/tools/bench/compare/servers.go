package compare

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/cpuquota"
	"braid/cmd/internal/tools/bench/delay"
	"braid/cmd/internal/tools/cluster"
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

func (s System) hasRegions() bool { return !s.isEtcd() && s.Name != Single }

// flags returns those of the system's nodes. Only a system with regions takes regionFlags.
func (s System) flags(regionFlags []string) []string {
	switch {
	case s.Name == Single:
		return []string{"--single-group"}
	case s.isEtcd():
		return []string{"--quota-backend-bytes=34359738368"} // most stages never compact
	}
	return regionFlags
}

// splitAt returns the flags of a multi-group cluster with these region boundaries.
func splitAt(keys []string) []string {
	if len(keys) == 0 {
		return nil
	}
	return []string{"--region-split-keys=" + strings.Join(keys, ",")}
}

// servers is a running cluster of a system.
type servers struct {
	clusterID
	dir    string
	opts   cluster.Options
	state  *cluster.State
	delays *delay.Injector  // or nil
	quotas *cpuquota.Quotas // or nil
	keep   bool             // the data outlives the run
	others []*servers       // that run beside it
	// endedReads is what the processes before the last restart read from the device.
	endedReads int64

	show func(bench.Progress)
	note func(string)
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
	if err := s.kill(); err != nil {
		return err
	}
	if err := os.RemoveAll(s.dir); err != nil {
		return err
	}
	return s.launch(ctx)
}

// remove frees what stopped nodes leave behind.
func (s *servers) remove() (err error) {
	if s.delays != nil {
		err = s.delays.Close()
	}
	if s.quotas != nil {
		err = errors.Join(err, s.quotas.Remove())
	}
	if s.keep {
		return err
	}
	return errors.Join(err, os.RemoveAll(s.dir))
}

// kill sends SIGKILL to all nodes, and returns when they have gone.
func (s *servers) kill() error {
	s.endedReads = max(s.endedReads, s.readCounter().bytes)
	for _, n := range s.state.Nodes {
		if !n.Process.Alive() {
			continue
		}
		if err := syscall.Kill(n.Process.PID, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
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

// subset is a view of some nodes, to measure or kill them.
func (s *servers) subset(nodes ...cluster.Node) *servers {
	return &servers{clusterID: clusterID{s.system, len(nodes)}, state: &cluster.State{Nodes: nodes}}
}

// noteLogs shows the end of each node's log, which is deleted with the cluster.
func (s *servers) noteLogs(ctx context.Context) {
	const tailBytes = 2000
	for _, n := range s.state.Nodes {
		if log, err := os.ReadFile(filepath.Join(s.dir, n.Log)); err == nil && ctx.Err() == nil {
			s.note(fmt.Sprintf("end of the log of %s:\n%s", n.Name, log[max(len(log)-tailBytes, 0):]))
		}
	}
}
