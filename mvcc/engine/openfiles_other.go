//go:build !unix

package engine

// openFilesMax selects Pebble's default.
func openFilesMax() int { return 0 }
