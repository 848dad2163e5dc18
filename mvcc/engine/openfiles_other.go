//go:build !unix

package engine

// OpenFilesMax returns 0, which selects Pebble's default, because the process's limit is unknown.
func OpenFilesMax() int { return 0 }
