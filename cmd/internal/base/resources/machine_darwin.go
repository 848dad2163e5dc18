package resources

import (
	"os"

	"golang.org/x/sys/unix"
)

func machineMemory() (int64, error) {
	bytes, err := unix.SysctlUint64("hw.memsize")
	return int64(bytes), os.NewSyscallError("sysctl", err)
}

// ResidentBytes is unknown on this platform.
func ResidentBytes() int64 { return 0 }
