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
	stall, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	cmd := exec.CommandContext(stall, "strace", "-f", "-qq", "-o", os.DevNull, "-p", strconv.Itoa(n.PID()),
		"-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_enter=600s")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	// The blocked calls proceed when strace is gone.
	out, err := cmd.CombinedOutput()
	if stall.Err() == nil {
		return errors.Join(fmt.Errorf("failed to stall the disk of %s: strace exited early: %s", n.Name, out), err)
	}
	return ctx.Err()
}
