package proc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"
)

// StallDisk blocks every sync of the node's process for d, while the rest of it keeps running. It
// needs strace and the permission to trace the process.
func (n *Node) StallDisk(ctx context.Context, d time.Duration) error {
	return n.SlowDisk(ctx, 10*time.Minute, d)
}

// SlowDisk is StallDisk, except that each sync proceeds after a delay.
func (n *Node) SlowDisk(ctx context.Context, delay, d time.Duration) error {
	stall, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	if err := DelaySyncs(stall, n.PID(), delay); err != nil {
		return fmt.Errorf("failed to stall the disk of %s: %w", n.Name, err)
	}
	return ctx.Err()
}

// DelaySyncs delays each sync of a process until ctx ends. It fails if strace exits before that.
func DelaySyncs(ctx context.Context, pid int, delay time.Duration) error {
	cmd := exec.CommandContext(ctx, "strace", "-f", "-qq", "-o", os.DevNull, "-p", strconv.Itoa(pid),
		"-e", "trace=fsync,fdatasync", "-e", fmt.Sprintf("inject=fsync,fdatasync:delay_enter=%dms", delay.Milliseconds()))
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	// The blocked calls proceed when strace is gone.
	out, err := cmd.CombinedOutput()
	if ctx.Err() == nil {
		return errors.Join(fmt.Errorf("strace exited early: %s", out), err)
	}
	return nil
}
