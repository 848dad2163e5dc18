package proc

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"

	"braid/cmd/tests/launch"
)

// Program is a running process other than a store, with its output in a file.
type Program struct {
	process *launch.Process
	cmd     *exec.Cmd
	logPath string
}

// StartProgram runs cmd. It gets cmd's Pdeathsig, by default SIGKILL, from Stop or when the test program dies.
func StartProgram(cmd *exec.Cmd, logPath string) (*Program, error) {
	log, err := os.Create(logPath)
	if err != nil {
		return nil, err
	}
	cmd.SysProcAttr = cmp.Or(cmd.SysProcAttr, &syscall.SysProcAttr{})
	cmd.SysProcAttr.Pdeathsig = cmp.Or(cmd.SysProcAttr.Pdeathsig, syscall.SIGKILL)
	process, err := launch.Start(cmd, log)
	if err != nil {
		return nil, err
	}
	return &Program{process: process, cmd: cmd, logPath: logPath}, nil
}

// Alive is nil while the process runs.
func (p *Program) Alive() error {
	if p.process.Running() {
		return nil
	}
	return fmt.Errorf("%s ended (%s): %s", p.cmd.Path, p.process.Status(), p.logPath)
}

// Stop ends the process and waits for its exit.
func (p *Program) Stop() error { return p.end(p.cmd.SysProcAttr.Pdeathsig) }

// Kill is Stop with SIGKILL.
func (p *Program) Kill() error { return p.end(syscall.SIGKILL) }

func (p *Program) end(sig syscall.Signal) error {
	err := p.cmd.Process.Signal(sig)
	if err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	<-p.process.Exited()
	return nil
}
