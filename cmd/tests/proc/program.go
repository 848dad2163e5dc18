package proc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"

	"braid/cmd/tests/launch"
)

// Program is a child process that cannot outlive the test program. Nodes, commands and other projects' servers all
// run as one. Its methods are safe for concurrent use.
type Program struct {
	process *launch.Process
	cmd     *exec.Cmd
	logPath string // empty unless StartProgram created the log
}

// Supervise starts cmd. Output that cmd does not direct elsewhere goes to log, which is closed when the process has
// exited. The process gets cmd's Pdeathsig, by default SIGKILL, from Stop or when the test program dies.
func Supervise(cmd *exec.Cmd, log io.WriteCloser) (*Program, error) {
	cmd.SysProcAttr = cmp.Or(cmd.SysProcAttr, &syscall.SysProcAttr{})
	cmd.SysProcAttr.Pdeathsig = cmp.Or(cmd.SysProcAttr.Pdeathsig, syscall.SIGKILL)
	process, err := launch.Start(cmd, log)
	if err != nil {
		return nil, err
	}
	return &Program{process: process, cmd: cmd}, nil
}

// StartProgram is Supervise with a new log file.
func StartProgram(cmd *exec.Cmd, logPath string) (*Program, error) {
	log, err := os.Create(logPath)
	if err != nil {
		return nil, err
	}
	p, err := Supervise(cmd, log)
	if err != nil {
		return nil, err
	}
	p.logPath = logPath
	return p, nil
}

// KeepOpen makes a log of a writer that Supervise must not close, such as os.Stderr.
func KeepOpen(w io.Writer) io.WriteCloser { return keptOpen{w} }

type keptOpen struct{ io.Writer }

func (keptOpen) Close() error { return nil }

// PID is the id of the process.
func (p *Program) PID() int { return p.cmd.Process.Pid }

// Running reports whether the process has not exited yet.
func (p *Program) Running() bool { return p.process.Running() }

// Exited is closed when the process has exited and its log is complete.
func (p *Program) Exited() <-chan struct{} { return p.process.Exited() }

// Status waits for the exit and describes it, for example "exit status 1".
func (p *Program) Status() string { return p.process.Status() }

// ExitCode waits for the exit. -1 means that a signal ended the process.
func (p *Program) ExitCode() int {
	<-p.Exited()
	return p.cmd.ProcessState.ExitCode()
}

// Wait waits for the exit, and returns an error unless its status is 0.
func (p *Program) Wait() error {
	if p.ExitCode() == 0 {
		return nil
	}
	return p.Alive()
}

// Alive is nil while the process runs.
func (p *Program) Alive() error {
	switch {
	case p.Running():
		return nil
	case p.logPath == "":
		return fmt.Errorf("%s ended (%s)", p.cmd.Path, p.Status())
	}
	return fmt.Errorf("%s ended (%s): %s", p.cmd.Path, p.Status(), p.logPath)
}

// Signal does nothing if the process has exited.
func (p *Program) Signal(sig os.Signal) error {
	err := p.cmd.Process.Signal(sig)
	if errors.Is(err, os.ErrProcessDone) {
		return nil
	}
	return err
}

// Stop ends the process and waits for its exit.
func (p *Program) Stop() error { return p.End(context.Background(), p.cmd.SysProcAttr.Pdeathsig) }

// Kill is Stop with SIGKILL.
func (p *Program) Kill() error { return p.End(context.Background(), syscall.SIGKILL) }

// End sends a signal and waits for the exit. If ctx ends first, it kills the process and returns ctx's error.
func (p *Program) End(ctx context.Context, sig os.Signal) error {
	if err := p.Signal(sig); err != nil {
		return err
	}
	select {
	case <-p.Exited():
		return nil
	case <-ctx.Done():
		return errors.Join(ctx.Err(), p.Kill())
	}
}
