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
	cmd := exec.CommandContext(stall, "strace", "-f", "-qq", "-o", os.DevNull, "-p", strconv.Itoa(n.PID()),
		"-e", "trace=fsync,fdatasync", "-e", fmt.Sprintf("inject=fsync,fdatasync:delay_enter=%dms", delay.Milliseconds()))
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	// The blocked calls proceed when strace is gone.
	out, err := cmd.CombinedOutput()
	if stall.Err() == nil {
		return errors.Join(fmt.Errorf("failed to stall the disk of %s: strace exited early: %s", n.Name, out), err)
	}
	return ctx.Err()
}
