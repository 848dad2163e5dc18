//go:build unix

package engine

import "syscall"

// pebbleFilesMin is what Pebble uses at any setting: a cache of 64 tables, and 10 other files.
const pebbleFilesMin = 74

// OpenFilesMax returns how many files an engine keeps open at most, or 0 if the process's limit is unknown. It gives
// Pebble a quarter of the process's descriptors. A large store has thousands of files, and with Pebble's default of
// 1,000 most reads would open one.
func OpenFilesMax() int {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0 // the default
	}
	return int(min(max(limit.Cur/4, pebbleFilesMin), 1<<15))
}
