//go:build !linux && !darwin

package resources

import "errors"

func machineMemory() (int64, error) {
	return 0, errors.New("the machine's memory is unknown on this platform")
}

// ResidentBytes is unknown on this platform.
func ResidentBytes() int64 { return 0 }
