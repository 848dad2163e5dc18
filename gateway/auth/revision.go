package auth

import (
	"context"

	"braid/mvcc"
)

// SyncRevision is Sync, and also returns a revision that includes every write acknowledged before the call.
func (s *Store) SyncRevision(ctx context.Context) (mvcc.Revision, error) {
	_, rev, err := s.newest(ctx)
	return rev, err
}
