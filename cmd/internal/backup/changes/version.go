package changes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/rpc/adminpb"
)

// ErrUnsupported reports an endpoint whose release is too old, or unknown. Before 3.5.8, etcd reports progress ahead of
// events, and polls of AuthStatus can leave 3.5.3 and 3.5.4 unable to restart.
var ErrUnsupported = errors.New("the source must run etcd 3.5.8 or later on every member, or Braid")

// checkVersion takes the version in a Status response. Braid's is that of the etcd API which it serves.
func checkVersion(version string) error {
	var major, minor, patch int
	if _, err := fmt.Sscanf(version, "%d.%d.%d", &major, &minor, &patch); err != nil {
		return fmt.Errorf("cannot tell its version from %.64q: %w", version, ErrUnsupported)
	}
	if slices.Compare([]int{major, minor, patch}, []int{3, 5, 8}) < 0 {
		return fmt.Errorf("it runs etcd %d.%d.%d: %w", major, minor, patch, ErrUnsupported)
	}
	return nil
}

// unsuitable reports whether an endpoint must not be followed, however often it is tried.
func unsuitable(err error) bool {
	return errors.Is(err, ErrUnsupported) || errors.Is(err, ErrNamespace)
}

// admit returns nil if the member can be followed. It asks again after the member was unavailable.
func (m *member) admit(ctx context.Context) error {
	if m.admitted.Load() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, m.source.cfg.Timeout)
	defer cancel()
	resp, err := pb.NewMaintenanceClient(m.conn).Status(ctx, &pb.StatusRequest{})
	if status.Code(err) == codes.Unimplemented {
		err = fmt.Errorf("it does not report its version (%w): %w", err, ErrUnsupported)
	} else if err == nil {
		err = checkVersion(resp.Version)
	}
	if err == nil {
		err = m.checkNamespace(ctx)
	}
	m.admitted.Store(err == nil)
	m.foreign.Store(errors.Is(err, ErrOtherCluster))
	if unsuitable(err) {
		m.source.surveyed.Store(false)
	}
	return err
}

// survey asks all endpoints to pass admit, until none is unsuitable. One that does not respond cannot refuse the
// source, or following would need every member; it is asked when it is first used.
func (s *Source) survey(ctx context.Context) error {
	if s.surveyed.Load() {
		return nil
	}
	bounded, cancel := context.WithTimeout(ctx, s.cfg.Timeout/2) // leaves the caller time to use the others
	defer cancel()
	results := make([]error, len(s.members))
	var asking sync.WaitGroup
	for i, m := range s.members {
		asking.Go(func() { results[i] = m.admit(bounded) })
	}
	asking.Wait()
	for i, err := range results {
		if unsuitable(err) {
			return &MemberError{s.members[i].endpoint, err}
		}
	}
	s.surveyed.Store(ctx.Err() == nil && slices.Contains(results, nil))
	return nil
}

// eachSupported is each for the requests that follow a source (H12). Others, such as lifting a fence or finding out
// whether the source is alive, must reach any release.
func (s *Source) eachSupported(ctx context.Context, call func(*member) error) error {
	if err := s.survey(ctx); err != nil {
		return err
	}
	return s.each(ctx, func(m *member) error {
		if err := m.admit(ctx); err != nil {
			return err
		}
		return call(m)
	})
}

// IsEtcd reports whether the source is etcd rather than Braid.
func (s *Source) IsEtcd(ctx context.Context) (etcd bool, err error) {
	err = s.eachSupported(ctx, func(m *member) (err error) {
		if _, err = m.head(ctx); err == nil { // logs in
			etcd, err = m.isEtcd(ctx)
		}
		return err
	})
	return etcd, err
}

func (m *member) isEtcd(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, m.source.cfg.Timeout)
	defer cancel()
	_, err := adminpb.NewAdminClient(m.conn).PDStatus(ctx, &adminpb.PDStatusRequest{})
	if status.Code(err) == codes.Unimplemented {
		return true, nil
	}
	return false, err
}

// hasLeader reports whether the member responds at once, and knows a leader.
func (m *member) hasLeader(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, m.source.cfg.Timeout/5)
	defer cancel()
	resp, err := pb.NewMaintenanceClient(m.conn).Status(ctx, &pb.StatusRequest{})
	return err == nil && resp.Leader != 0
}
