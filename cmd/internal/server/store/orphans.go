package store

import (
	"context"
	"time"

	"braid/cmd/internal/base/task"
	"braid/pd/pdpb"
)

// awaitCurrentDirectory delays reconciliation while an old directory could have a needed log deleted (Q3). It fails
// only if ctx ends.
func (s *Store) awaitCurrentDirectory(ctx context.Context) error {
	for !s.cfg.Host.MayReconcile(s.cfg.Oracle) {
		if err := task.Sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
		s.fetchReadPoint(ctx)
	}
	return nil
}

// orphanLoop deletes the logs that a crash left without state, if their regions have merged since.
func (s *Store) orphanLoop(ctx context.Context) {
	for s.cfg.Host.HasOrphans() && task.Sleep(ctx, time.Second) == nil {
		s.fetchReadPoint(ctx)
		s.cfg.Host.ResolveOrphans(s.cfg.Oracle)
	}
}

// fetchReadPoint does nothing while PD has no quorum; its callers repeat it.
func (s *Store) fetchReadPoint(ctx context.Context) {
	if !s.cfg.Host.NeedsReadPoint(s.cfg.Oracle) {
		return
	}
	// A read point waits for an undecided early cut, which may need this store's votes (Y7).
	if r := s.cfg.Oracle.PDReplica(); r != nil {
		if cut, ok := r.DirectoryCut(); ok {
			s.cfg.Host.ObserveReadPoint(pdpb.ReadPoint{Cut: cut})
			return
		}
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	if p, err := s.cfg.Oracle.ReadPoint(ctx); err == nil {
		s.cfg.Host.ObserveReadPoint(p)
	}
}
