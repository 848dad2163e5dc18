package store

import (
	"context"
	"time"

	"braid/cmd/internal/task"
	"braid/pd/pdpb"
)

// awaitCurrentDirectory delays reconciliation if the store has logs without state (Q3). A log does not name its
// replica, so a directory from before that replica was added would have it deleted. It fails only if the node stops.
func (s *Store) awaitCurrentDirectory(ctx context.Context) error {
	if !s.cfg.Host.HasOrphans() || !s.cfg.Oracle.MultiGroup() {
		return nil
	}
	var started pdpb.ReadPoint
	for known := false; task.Sleep(ctx, 50*time.Millisecond) == nil; {
		if !known {
			ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
			point, err := s.cfg.Oracle.ReadPoint(ctx)
			cancel()
			started, known = point, err == nil
		} else if _, ok := s.cfg.Oracle.Client.DirectoryThrough(started.Cut); ok {
			return nil
		}
		s.cfg.Oracle.WantMark(started.Cut)
	}
	return ctx.Err()
}

// orphanLoop deletes the logs that a crash left without state, if their regions have merged since.
func (s *Store) orphanLoop(ctx context.Context) {
	var started pdpb.ReadPoint
	for known := false; s.cfg.Host.HasOrphans() && task.Sleep(ctx, time.Second) == nil; {
		if !s.cfg.Oracle.MultiGroup() {
			continue
		}
		if !known {
			point, err := s.cfg.Oracle.ReadPoint(ctx) // fails while pd has no quorum
			started, known = point, err == nil
		} else if d, ok := s.cfg.Oracle.Client.DirectoryThrough(started.Cut); ok {
			s.cfg.Host.DiscardEndedOrphans(d.Regions)
		}
	}
}
