package limit

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/server/limit/limitpb"
	"braid/cmd/internal/server/usage"
	"braid/cmd/internal/server/usage/usagepb"
)

// staleAfter is how long a node enforces limits without an update before it checks them itself. It allows for a few
// lost rounds, or an election.
const staleAfter = 6 * interval

// verifyWhileUnheard keeps a node that the leader's updates do not reach from enforcing what no longer holds (Z10).
// Silence proves nothing, so it changes only what it has read.
func (s *Service) verifyWhileUnheard(ctx context.Context) {
	var last *state
	for task.Sleep(ctx, staleAfter) == nil {
		if last != nil && last == s.state.Load() {
			if err := s.verify(ctx, last); err != nil && ctx.Err() == nil {
				s.verifyFailures.Do(func() { s.cfg.Logger.Warn("failed to verify the limits without PD's leader", zap.Error(err)) })
			}
		}
		last = s.state.Load()
	}
}

// verify replaces a state by the stored limits, and ends each "full" that a scan shows to be over.
func (s *Service) verify(ctx context.Context, stale *state) error {
	resp, err := s.read(ctx)
	if err != nil {
		return err
	}
	limits := listOf(resp).Limits
	quotas := quotaTable(limits)
	var failures error
	for _, l := range limits {
		was := stale.rules[l.Pattern]
		if was == nil || was.Usage == nil || l.Values.Size == 0 {
			continue
		}
		l.Usage = &limitpb.Usage{Largest: was.Usage.Largest, Partial: true, Full: map[string]int64{}, Base: was.Usage.Base}
		for name, live := range was.Usage.Full {
			prefix, _ := strconv.Unquote(name) // the leader has quoted it
			m, err := s.measureNow(ctx, quotas, l.Pattern, prefix, lanes[full].share)
			failures = errors.Join(failures, err)
			if err == nil && !m.partial {
				live = m.sizes[prefix]
			}
			if live >= l.Values.Size {
				l.Usage.Full[name] = live
			}
		}
	}
	s.updating.Lock()
	defer s.updating.Unlock()
	if s.state.Load() == stale {
		s.demand = nil // the other members' demand is unknown, so each takes an equal share
		s.installLocked(&limitpb.Update{Limits: limits, Members: int64(stale.members), Term: stale.term})
	}
	return failures
}

func quotaTable(limits []*limitpb.Limit) table {
	t := table{}
	for _, l := range limits {
		if l.Values.Size > 0 {
			t.add(&rule{Limit: l})
		}
	}
	return t
}

// measureNow scans what counts towards a pattern's quota below a prefix, with a share of a core or at full speed.
func (s *Service) measureNow(ctx context.Context, quotas table, pattern, prefix string, share float64) (*measurement, error) {
	m := &measurement{sizes: map[string]int64{}}
	err := scan{quota: &quota{pattern: pattern}, prefix: prefix, table: quotas}.measure(prefix, func(q usage.Query) (*usagepb.Report, error) {
		q.Share = share
		return s.cfg.Scan(ctx, q)
	}, m)
	return m, err
}

// Measure implements limitpb.LimitsServer.
func (s *Service) Measure(ctx context.Context, req *limitpb.MeasureRequest) (*limitpb.Usage, error) {
	resp, err := s.read(ctx)
	if err != nil {
		return nil, err
	}
	limits := listOf(resp).Limits
	for _, l := range limits {
		if l.Pattern != req.Pattern || l.Values.Size == 0 {
			continue
		}
		m, err := s.measureNow(ctx, quotaTable(limits), l.Pattern, base(l.Pattern), 0)
		if err != nil {
			return nil, fmt.Errorf("failed to scan the prefix: %w", err)
		}
		u := &limitpb.Usage{Partial: m.partial, Full: map[string]int64{}}
		for prefix, live := range m.sizes {
			u.Largest = max(u.Largest, live)
			if live >= l.Values.Size {
				u.Full[strconv.Quote(prefix)] = live
			}
		}
		return u, nil
	}
	return nil, status.Errorf(codes.NotFound, "there is no quota for %q", req.Pattern)
}
