package standby

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/rpc/standbypb"
	"braid/gateway/auth"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// store reads and changes the replicated state.
type store struct {
	settings auth.Settings
	timeout  time.Duration
}

// view is the settings under one fence.
type view struct {
	fence    pdpb.Fence
	settings []pdpb.Setting
	state    *standbypb.State // the view's own copy; nil if the cluster never was a standby
	// revision is that of the read point, in a confirmed view.
	revision mvcc.Revision
}

const errNoStandby standbypb.Refusal = "the cluster is not a standby"

func (s store) local() (v view, err error) {
	v.fence, v.settings = s.settings.Settings()
	v.state, err = standbypb.Find(v.settings)
	return v, err
}

// confirmed returns a view of everything that was acknowledged before the call. Its state is not nil.
func (s store) confirmed(ctx context.Context) (view, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	point, err := s.settings.ReadPoint(ctx)
	if err == nil {
		err = s.settings.WaitSettings(ctx, point.Fence)
	}
	if err != nil {
		return view{}, fmt.Errorf("failed to reach a quorum of the standby: %w", err)
	}
	v, err := s.local()
	if v.revision = point.Rev; err == nil && v.state == nil {
		err = errNoStandby
	}
	return v, err
}

// update lets change edit the state and name further settings, and commits that unless the settings have changed
// meanwhile. Then it starts over. It returns the new state, which the local node has applied.
func (s store) update(ctx context.Context, change func(view) ([]pdpb.Setting, error)) (*standbypb.State, error) {
	for {
		v, err := s.confirmed(ctx)
		if err != nil {
			return nil, err
		}
		before := proto.CloneOf(v.state)
		changes, err := change(v)
		if err != nil {
			return nil, err
		}
		if len(changes) == 0 && proto.Equal(before, v.state) {
			return v.state, nil
		}
		if err := s.commit(ctx, v, changes); !errors.Is(err, auth.ErrOvertaken) {
			return v.state, err
		}
	}
}

func (s store) commit(ctx context.Context, v view, changes []pdpb.Setting) error {
	setting, err := v.state.Setting()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	if _, err := s.settings.ChangeSettings(ctx, v.fence+1, append(changes, setting)); err != nil {
		return fmt.Errorf("failed to change the standby's state: %w", err)
	}
	return s.settings.WaitSettings(ctx, v.fence+1)
}

// edit is update for the state alone.
func (s store) edit(ctx context.Context, change func(*standbypb.State) error) (*standbypb.State, error) {
	return s.update(ctx, func(v view) ([]pdpb.Setting, error) { return nil, change(v.state) })
}
