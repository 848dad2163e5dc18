// Package backoff paces the attempts of something that keeps failing.
package backoff

import (
	"context"
	"time"
)

// Series is a series of pauses that double up to a limit.
type Series struct{ next, limit time.Duration }

// New returns a series that starts with first.
func New(first, limit time.Duration) Series { return Series{first, limit} }

// Next returns the next pause, for a caller that adds jitter or has its own clock.
func (s *Series) Next() time.Duration {
	pause := s.next
	s.next = min(2*pause, s.limit)
	return pause
}

// Wait sleeps for the next pause.
func (s *Series) Wait(ctx context.Context) error { return Sleep(ctx, s.Next()) }

// Sleep waits for d. It fails if ctx ends first, or has ended.
func Sleep(ctx context.Context, d time.Duration) error {
	if d > 0 {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}
