package survey

import (
	"context"
	"time"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/server/usage"
	"braid/cmd/internal/server/usage/usagepb"
)

// measurement's result is set when done is closed.
type measurement struct {
	done    chan struct{}
	reports []*usagepb.Report
	failure string
}

// recentUsage measures all keys in the background. A result is kept for ten times as long as it took, so that an open
// status page does not keep the cluster scanning.
func (s *Service) recentUsage(deadline time.Time) (reports []*usagepb.Report, failure string) {
	s.mu.Lock()
	if s.usage == nil {
		s.usage = &measurement{done: make(chan struct{})}
		s.cfg.Peers.Tasks.Go(s.measure)
	}
	m := s.usage
	s.mu.Unlock()
	select {
	case <-m.done:
		return m.reports, m.failure
	case <-time.After(max(time.Until(deadline), time.Millisecond)):
		return nil, "the keys are still being measured"
	}
}

func (s *Service) measure(ctx context.Context) {
	m, began := s.usage, time.Now()
	for depth := 1; depth <= 2 && m.failure == ""; depth++ {
		if r, err := s.cfg.Usage.Scan(ctx, usage.Query{Depth: depth, Top: 1, Rates: true}); err != nil {
			m.failure = err.Error()
		} else {
			m.reports = append(m.reports, r)
		}
	}
	close(m.done)
	_ = task.Sleep(ctx, 10*time.Since(began)) // fails when the node stops
	s.mu.Lock()
	defer s.mu.Unlock()
	s.usage = nil
}
