//go:build !unix

package listeners

import "math"

// OpenFilesMax returns the process's limit of file descriptors. This system has none.
func OpenFilesMax() (int, error) { return math.MaxInt32, nil }
