//go:build !linux

package compare

import "time"

// withTimerSlack only calls start: timer slack is specific to Linux.
func withTimerSlack(_ time.Duration, start func() error) error { return start() }
