package oracle

import (
	"context"
	"errors"
	"sync"
	"time"

	"braid/cmd/internal/base/task"
	"braid/gateway/auth"
	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// Settings is the state of users and roles as this node knows it: a part of the directory.
type Settings struct {
	oracle  *Oracle
	mu      sync.Mutex
	changed chan struct{} // closed at the next change of the directory, if anybody waits
}

var _ auth.Settings = (*Settings)(nil)

// Settings implements auth.Settings.
func (s *Settings) Settings() (pdpb.Fence, []pdpb.Setting) {
	if d := s.oracle.Directory(); d != nil {
		return d.Fence, d.Settings
	}
	return 0, nil
}

// WaitSettings implements auth.Settings.
func (s *Settings) WaitSettings(ctx context.Context, fence pdpb.Fence) error {
	for {
		changed := s.Changed()
		if now, _ := s.Settings(); now >= fence {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Changed implements auth.Settings.
func (s *Settings) Changed() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed == nil {
		s.changed = make(chan struct{})
	}
	return s.changed
}

// Mark implements auth.Settings.
func (s *Settings) Mark() pdpb.Mark { return s.oracle.Mark() }

// WaitRevision implements auth.Settings.
func (s *Settings) WaitRevision(ctx context.Context, rev mvcc.Revision) error {
	return s.oracle.WaitRevision(ctx, rev)
}

// directoryChanged must not block.
func (s *Settings) directoryChanged() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
}

// ReadPoint implements auth.Settings.
func (s *Settings) ReadPoint(ctx context.Context) (pdpb.ReadPoint, error) {
	for {
		p, err := s.oracle.ReadPoint(ctx)
		var re *regionpb.Error
		if !errors.As(err, &re) || re.Code != regionpb.NotLeader {
			return p, err
		}
		if err := task.Sleep(ctx, 10*time.Millisecond); err != nil {
			return p, err
		}
	}
}

// ChangeSettings implements auth.Settings.
func (s *Settings) ChangeSettings(ctx context.Context, fence pdpb.Fence, changes []pdpb.Setting) (mvcc.Revision, error) {
	rev, err := s.oracle.ChangeSettings(ctx, fence, changes)
	if errors.Is(err, order.ErrOvertaken) {
		err = auth.ErrOvertaken
	}
	return rev, err
}
