// Package proc starts store servers (braid or etcd: they take the same flags) as real processes on
// free loopback ports and does to them what an operator, a scheduler or a failing machine does:
// stop, kill, pause, continue, restart.
//
// It is not a cluster manager: it knows nothing of leaders or regions. A Node is owned by the
// goroutine that started it; its methods are called from there only, except Exited, Ready and
// LogTail, which any goroutine may use.
//
// Life of a node: New reserves ports and a folder; Start runs the process and waits for the line
// that both servers print when clients can connect; Kill, Pause and Term end or hold the process;
// Start again restarts it on the same ports and data.
package proc

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"braid/cmd/tests/launch"
)

// Config says how to start one node. Bin, Dir and the addresses are required.
type Config struct {
	Name   string
	Bin    string
	Dir    string // holds data/ and the log file NAME.log
	Data   string // replaces Dir/data if set
	Client string // host:port for clients
	Peer   string // host:port for peers
	// InitialCluster is the value of --initial-cluster; empty: this node alone.
	InitialCluster string
	// Existing makes the node join a running cluster.
	Existing bool
	// TLS makes all URLs https; the certificates go in Args.
	TLS bool
	// Token is the value of --initial-cluster-token; empty: the program's default.
	Token string
	// Args come after all other flags, so they win over them.
	Args []string
	Env  []string // added to a minimal environment
	// Wrap is a command that replaces itself by what follows it: `ip netns exec NAME`.
	Wrap []string
}

// Node is one server process and what it needs to be started again.
type Node struct {
	Config
	run *run // the last process started; nil before the first Start
}

// run is one process from exec to exit.
type run struct {
	*Program
	log *output
}

// New returns a node that is not running yet.
func New(cfg Config) *Node { return &Node{Config: cfg} }

// Endpoint is the address for gRPC clients.
func (n *Node) Endpoint() string { return n.Client }

// ClientURL is the URL for clients.
func (n *Node) ClientURL() string { return n.url(n.Client) }

// PeerURL is the URL for peers.
func (n *Node) PeerURL() string { return n.url(n.Peer) }

func (n *Node) url(addr string) string {
	if n.TLS {
		return "https://" + addr
	}
	return "http://" + addr
}

// DataDir is the folder given as --data-dir.
func (n *Node) DataDir() string { return cmp.Or(n.Data, filepath.Join(n.Dir, "data")) }

// LogPath is the file that collects the output of all runs of this node.
func (n *Node) LogPath() string { return filepath.Join(n.Dir, n.Name+".log") }

// Flags returns the command line without the program.
func (n *Node) Flags() []string {
	return launch.Member{
		Name: n.Name, DataDir: n.DataDir(), ClientURL: n.ClientURL(), PeerURL: n.PeerURL(),
		InitialCluster: n.InitialCluster, Token: n.Token, Existing: n.Existing,
	}.Flags(n.Args...)
}

// Launch starts the process and returns at once.
func (n *Node) Launch() error {
	if n.Running() {
		return fmt.Errorf("%s is already running", n.Name)
	}
	if err := os.MkdirAll(n.Dir, 0o755); err != nil {
		return err
	}
	bin := n.Bin
	if filepath.Base(bin) != bin { // a relative path would start at the node's directory
		var err error
		if bin, err = filepath.Abs(bin); err != nil {
			return err
		}
	}
	logFile, err := os.OpenFile(n.LogPath(), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	words := append(append(slices.Clone(n.Wrap), bin), n.Flags()...)
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Dir = n.Dir
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + n.Dir}, n.Env...)
	log := &output{file: logFile}
	p, err := Supervise(cmd, log)
	if err != nil {
		return err
	}
	n.run = &run{Program: p, log: log}
	return nil
}

// Start launches the process and waits until it says it is ready. An exit before that is an error
// with the end of the log.
func (n *Node) Start(ctx context.Context) error {
	if err := n.Launch(); err != nil {
		return err
	}
	return n.WaitReady(ctx)
}

// WaitReady waits for the ready line of the run that Launch started.
func (n *Node) WaitReady(ctx context.Context) error {
	ready := n.run.log.ready.Load
	if err := launch.WaitReady(ctx, func() (bool, error) { return ready(), nil }, n.run.process); err != nil && !ready() {
		return fmt.Errorf("%s not ready: %w:\n%s", n.Name, err, n.LogTail())
	}
	return nil
}

// Running says whether a process was started that has not exited.
func (n *Node) Running() bool { return n.run != nil && n.run.Running() }

// Exited is closed when the current process has ended and its log is complete.
func (n *Node) Exited() <-chan struct{} { return n.run.Exited() }

// ExitCode waits for the end of the process; -1 means it was ended by a signal.
func (n *Node) ExitCode(ctx context.Context) (int, error) {
	select {
	case <-n.run.Exited():
		return n.run.ExitCode(), nil
	case <-ctx.Done():
		return 0, fmt.Errorf("%s still runs: %w", n.Name, ctx.Err())
	}
}

// CheckRunning returns an error with the exit status and the end of the log unless the process runs.
func (n *Node) CheckRunning() error {
	switch {
	case n.run == nil:
		return fmt.Errorf("%s was not started", n.Name)
	case !n.Running():
		return fmt.Errorf("%s exited (%s):\n%s", n.Name, n.run.Status(), n.LogTail())
	}
	return nil
}

// Kill is kill -9: the process gets no chance to finish anything. It waits for the exit.
func (n *Node) Kill() error {
	if !n.Running() {
		return nil
	}
	return n.run.Kill()
}

// Term sends SIGTERM and waits for the exit; when ctx ends first the process is killed and ctx's
// error returned.
func (n *Node) Term(ctx context.Context) error {
	if !n.Running() {
		return nil
	}
	if err := n.run.End(ctx, syscall.SIGTERM); err != nil {
		return fmt.Errorf("failed to stop %s with SIGTERM: %w", n.Name, err)
	}
	return nil
}

// Pause stops the process (SIGSTOP): to its peers a machine that hangs, with all connections open.
func (n *Node) Pause() error { return n.Signal(syscall.SIGSTOP) }

// Resume lets a paused process continue.
func (n *Node) Resume() error { return n.Signal(syscall.SIGCONT) }

// Signal sends sig to the running process.
func (n *Node) Signal(sig syscall.Signal) error { return n.run.Signal(sig) }

// PID is the id of the current process.
func (n *Node) PID() int { return n.run.PID() }

// CPU is the user and system time the current process has used.
func (n *Node) CPU() (time.Duration, error) {
	// The clock's id is that of clock_getcpuclockid(3). /proc counts only hundredths of a second.
	const schedulerClock = 2
	var used unix.Timespec
	if err := unix.ClockGettime(int32(^n.PID()<<3|schedulerClock), &used); err != nil {
		return 0, fmt.Errorf("failed to read the CPU time of %s: %w", n.Name, err)
	}
	return time.Duration(used.Nano()), nil
}

// BytesRead is what the current process has read from files and sockets, whether or not the page cache had it.
func (n *Node) BytesRead() (bytes int64, err error) {
	counters, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", n.PID()))
	if err != nil {
		return 0, err
	}
	_, err = fmt.Sscanf(string(counters), "rchar: %d", &bytes)
	return bytes, err
}

// RSS is the resident memory of the current process, bytes.
func (n *Node) RSS() (int64, error) { return n.memory("VmRSS") }

// PeakRSS is the highest RSS of the current process.
func (n *Node) PeakRSS() (int64, error) { return n.memory("VmHWM") }

func (n *Node) memory(field string) (int64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.PID()))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(status)) {
		if rest, ok := strings.CutPrefix(line, field+":"); ok {
			kib, err := strconv.ParseInt(strings.Fields(rest)[0], 10, 64)
			return kib << 10, err
		}
	}
	return 0, fmt.Errorf("no %s for %s", field, n.Name)
}
