// Package launch starts braid or etcd servers as child processes and waits until they are ready.
//
// The cmd/tests module compiles this file through a symbolic link, because requiring the main module
// would tie etcd's dependency versions to Braid's. It may import only the standard library.
package launch

import (
	"cmp"
	"context"
	"io"
	"os/exec"
	"time"
)

// Member is a server's identity and addresses.
type Member struct {
	Name, DataDir      string
	ClientURL, PeerURL string
	InitialCluster     string // empty: this member alone
	Token              string // empty: the program's default
	Existing           bool   // joins a running cluster
}

// Flags returns the member's command line. The extra flags come last, so they take precedence.
func (m Member) Flags(extra ...string) []string {
	m.InitialCluster = cmp.Or(m.InitialCluster, m.Name+"="+m.PeerURL)
	flags := []string{
		"--name=" + m.Name,
		"--data-dir=" + m.DataDir,
		"--listen-client-urls=" + m.ClientURL,
		"--advertise-client-urls=" + m.ClientURL,
		"--listen-peer-urls=" + m.PeerURL,
		"--initial-advertise-peer-urls=" + m.PeerURL,
		"--initial-cluster=" + m.InitialCluster,
	}
	if m.Token != "" {
		flags = append(flags, "--initial-cluster-token="+m.Token)
	}
	state := "new"
	if m.Existing {
		state = "existing"
	}
	return append(append(flags, "--initial-cluster-state="+state), extra...)
}

// Process is a started child. Its methods are safe for concurrent use.
type Process struct {
	cmd    *exec.Cmd
	exited chan struct{}
}

// Start runs cmd, and sends the output that cmd does not direct elsewhere to log. It closes log when the process has
// exited or failed to start. If log is an *os.File, the child writes to it directly and can outlive this process.
func Start(cmd *exec.Cmd, log io.WriteCloser) (*Process, error) {
	cmd.Stdout = cmp.Or(cmd.Stdout, io.Writer(log))
	cmd.Stderr = cmp.Or(cmd.Stderr, io.Writer(log))
	if err := cmd.Start(); err != nil {
		log.Close()
		return nil, err
	}
	p := &Process{cmd: cmd, exited: make(chan struct{})}
	go func() {
		defer close(p.exited)
		defer log.Close()
		_ = cmd.Wait() // Status reports the result
	}()
	return p, nil
}

// Exited is closed when the process has exited and its log is complete.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// Running reports whether the process has not exited yet.
func (p *Process) Running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// Status waits for the exit and describes it, for example "exit status 1".
func (p *Process) Status() string {
	<-p.exited
	return p.cmd.ProcessState.String()
}

// ExitError reports a process that exited during WaitReady.
type ExitError struct{ Process *Process }

func (e *ExitError) Error() string { return "exited before it was ready (" + e.Process.Status() + ")" }

const pollInterval = 20 * time.Millisecond

// WaitReady polls ready until it returns true or an error, one of the processes exits, or ctx ends.
func WaitReady(ctx context.Context, ready func() (bool, error), processes ...*Process) error {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		for _, p := range processes {
			if !p.Running() {
				return &ExitError{p}
			}
		}
		if ok, err := ready(); ok || err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
