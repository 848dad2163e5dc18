//go:build !unix

package store

import "time"

// cpuUsed is not known here, so a node never takes itself for busy.
func cpuUsed() time.Duration { return 0 }
