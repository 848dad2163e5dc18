//go:build !linux

package delay

import "errors"

var errLinux = errors.New("delays need Linux")

// Check reports why delays are not available.
func Check() error { return errLinux }

// Injector is not available on this system.
type Injector struct {
	Relays []string
	PID    int
}

// Start fails.
func Start([]string, Delays, []string) (*Injector, error) { return nil, errLinux }

// Do fails.
func (*Injector) Do(func() error) error { return errLinux }

// Stats fails.
func (*Injector) Stats() (Stats, error) { return Stats{}, errLinux }

// MoveAway fails.
func (*Injector) MoveAway(Far) (Stats, error) { return Stats{}, errLinux }

// Close fails.
func (*Injector) Close() error { return errLinux }

// Serve fails.
func Serve([]string) error { return errLinux }
