//go:build unix

package listeners

import (
	"fmt"
	"math"
	"syscall"
)

// OpenFilesMax returns the process's limit of file descriptors.
func OpenFilesMax() (int, error) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0, fmt.Errorf("failed to read the limit of open files: %w", err)
	}
	return int(min(limit.Cur, math.MaxInt32)), nil
}
