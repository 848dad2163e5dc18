package integrity

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

// departurePauses is for how many RetryPauses a comparison decides on the repeated requests for one step.
const departurePauses = 10

// departures are the comparisons that precede the demotion of voters. The zero value is ready for concurrent use.
type departures struct {
	mu     sync.Mutex
	checks map[pdpb.PeerChange]*departure
}

type departure struct {
	done chan struct{}
	err  error
	// expires is zero while the comparison runs. It is guarded by departures.mu.
	expires time.Time
}

// AdmitChange returns nil once a region that this store leads may take a step of a move (Q9). It fails while the
// step would give up a voter that may have the only right data. The comparison outlasts ctx, and a later call finds it.
func (c *Checker) AdmitChange(ctx context.Context, change pdpb.PeerChange) error {
	r := c.cfg.Host.Served(change.Group)
	if r == nil || c.cfg.Interval <= 0 || change.Kind != pdpb.EnterJoint || change.Remove == 0 || !c.cfg.Peers.Alive(change.Remove) {
		return nil
	}
	d := r.Descriptor()
	// Without a new copy nothing spreads, and the removal of a member should not wait for all its data to be read.
	if d.Epoch != change.Epoch || change.Add == 0 && c.cfg.Ledger.status(d.Span).difference == "" {
		return nil
	}
	check, isNew := c.departures.find(change, time.Now())
	if isNew {
		c.cfg.Peers.Tasks.Go(func(ctx context.Context) {
			began := time.Now()
			err := c.checkDeparture(ctx, &d, change)
			valid := departurePauses * c.cfg.RetryPause
			if err != nil {
				valid = max(valid, periodicRest*time.Since(began)) // the move may be requested for days
			}
			c.departures.finish(check, err, time.Now().Add(valid))
		})
	}
	select {
	case <-check.done:
		return check.err
	case <-ctx.Done():
		return errors.New("the replicas are being compared")
	}
}

// Comparing reports whether a step of a region's move waits for a comparison that has not ended.
func (c *Checker) Comparing(region pdpb.RegionID) bool {
	s := &c.departures
	s.mu.Lock()
	defer s.mu.Unlock()
	for change, d := range s.checks {
		if change.Group == region && d.expires.IsZero() {
			return true
		}
	}
	return false
}

// checkDeparture objects only to a difference. What cannot be compared must not keep a region from being repaired.
func (c *Checker) checkDeparture(ctx context.Context, d *pdpb.Descriptor, change pdpb.PeerChange) error {
	x, err := c.compare(ctx, d, 0)
	if err != nil {
		c.logInterrupted(ctx, err)
		return ctx.Err()
	}
	if !x.differs || x.got[change.Remove] == nil || slices.Equal(x.outliers, []raftid.StoreID{change.Remove}) {
		return nil
	}
	c.notify(ctx, &x)
	c.logFor(d).Warn("keeping a voter until the replicas agree", zap.Stringer("member-id", change.Remove))
	return fmt.Errorf("the replicas of region %d differ: %s", d.ID, x.explain(c.nameOf))
}

func (s *departures) find(change pdpb.PeerChange, now time.Time) (check *departure, isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.checks, func(_ pdpb.PeerChange, d *departure) bool { return !d.expires.IsZero() && now.After(d.expires) })
	if check := s.checks[change]; check != nil {
		return check, false
	}
	if s.checks == nil {
		s.checks = map[pdpb.PeerChange]*departure{}
	}
	s.checks[change] = &departure{done: make(chan struct{})}
	return s.checks[change], true
}

func (s *departures) finish(check *departure, err error, expires time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	check.err, check.expires = err, expires
	close(check.done)
}
