//go:build unix

package store

import (
	"syscall"
	"time"
)

// cpuUsed is the processor time that this process has used; 0 where it cannot be known.
func cpuUsed() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
