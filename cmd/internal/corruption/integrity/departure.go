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

	"braid/cmd/internal/base/task"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// departurePauses is for how many RetryPauses a comparison decides on the repeated requests for one step.
const departurePauses = 10

var errComparing = errors.New("the replicas are being compared")

// departures are the comparisons that precede the demotion of voters, at most one for each region. The planner may
// choose another voter while one runs, which does not restart it. The zero value is ready for concurrent use.
type departures struct {
	mu     sync.Mutex
	checks map[pdpb.RegionID]*departure
}

type departure struct {
	region *pdpb.Descriptor
	leaver raftid.StoreID // of the request that started it
	cancel context.CancelFunc
	done   chan struct{}

	// Set under departures.mu, before done is closed.
	result comparison
	err    error

	// Guarded by departures.mu.
	obstacle  string // for the operator
	undecided bool
	// The result is valid until expires, which is zero while the comparison runs. A difference that is still in the
	// ledger extends that to expiresIfDiffering.
	expires, expiresIfDiffering time.Time
}

// AdmitChange returns nil once a region that this store leads may take a step of a move or removal (Q9). It fails while
// the step would give up a voter that may have the only right data. The comparison outlasts ctx, and a later call finds it.
func (c *Checker) AdmitChange(ctx context.Context, change pdpb.PeerChange) error {
	r := c.cfg.Host.Served(change.Group)
	if r == nil || c.cfg.Interval <= 0 || change.Kind != pdpb.EnterJoint || change.Remove == 0 || !c.cfg.Peers.Alive(change.Remove) {
		return nil
	}
	d := r.Descriptor()
	if d.Epoch != change.Epoch {
		return fmt.Errorf("%w: %v, the region is at epoch %d", pdpb.ErrStaleChange, change, d.Epoch)
	}
	return c.admitDeparture(ctx, &d, change.Remove)
}

func (c *Checker) admitDeparture(ctx context.Context, d *pdpb.Descriptor, leaver raftid.StoreID) error {
	check := c.departureOf(d, leaver)
	select {
	case <-check.done:
	case <-ctx.Done():
		return errComparing
	}
	if check.err != nil {
		return check.err
	}
	if !check.result.covers(leaver) {
		return errComparing
	}
	var err error
	if check.result.needs(leaver) {
		err = errors.New(c.describeDifference(&check.result))
	}
	s := &c.departures
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && check.obstacle != err.Error() {
		c.logFor(d).Warn("keeping a voter until the replicas agree", zap.Stringer("member-id", leaver))
		check.obstacle, check.undecided = err.Error(), check.result.allVoters && len(check.result.outliers) == 0
	}
	return err
}

// needs reports whether a voter may have the right data, of replicas that differ.
func (x *comparison) needs(voter raftid.StoreID) bool {
	return x.differs && x.got[voter] != nil && !slices.Equal(x.outliers, []raftid.StoreID{voter})
}

// covers reports whether the comparison can decide on a voter. It cannot if it gave up on another one, which would stay.
func (x *comparison) covers(voter raftid.StoreID) bool {
	return voter == x.leaver || !errors.Is(x.failures[x.leaver], errSlow)
}

func (c *Checker) describeDifference(x *comparison) string {
	text := "the replicas differ: " + x.explain(c.nameOf)
	if len(x.outliers) == 0 {
		text += "; braid region verify shows them, and its --keep chooses a copy"
	}
	return text
}

// isCurrent reports whether a comparison runs, or its result is still valid. The caller holds departures.mu.
func (c *Checker) isCurrent(check *departure, epoch uint64) bool {
	expires := check.expires
	if c.cfg.Ledger.status(check.region.Span).difference != "" {
		expires = check.expiresIfDiffering
	}
	return check.region.Epoch == epoch && (expires.IsZero() || time.Now().Before(expires))
}

// departureOf returns the valid comparison of a region, and starts one if there is none.
func (c *Checker) departureOf(d *pdpb.Descriptor, leaver raftid.StoreID) *departure {
	s := &c.departures
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if check := s.checks[d.ID]; check != nil {
		if c.isCurrent(check, d.Epoch) && check.result.covers(leaver) {
			return check
		}
		check.cancel()
	}
	maps.DeleteFunc(s.checks, func(_ pdpb.RegionID, old *departure) bool {
		return !old.expires.IsZero() && now.After(old.expiresIfDiffering)
	})
	if s.checks == nil {
		s.checks = map[pdpb.RegionID]*departure{}
	}
	ctx, cancel := context.WithCancel(c.cfg.Peers.Tasks.Context())
	check := &departure{region: d, leaver: leaver, cancel: cancel, done: make(chan struct{})}
	s.checks[d.ID] = check
	c.cfg.Peers.Tasks.Go(func(context.Context) {
		defer cancel()
		c.runDeparture(ctx, d, check)
	})
	return check
}

func (c *Checker) runDeparture(ctx context.Context, d *pdpb.Descriptor, check *departure) {
	s, began := &c.departures, time.Now()
	x, err := c.compareUntilVotersRespond(ctx, comparison{region: *d, leaver: check.leaver, onSlow: func(names string) {
		s.mu.Lock()
		defer s.mu.Unlock()
		check.obstacle = "comparing the replicas, which is far slower on " + names + " than on the others"
	}})
	valid := departurePauses * c.cfg.RetryPause
	validIfDiffering := valid
	switch {
	case err != nil:
		c.logInterrupted(ctx, err)
		valid, validIfDiffering = c.cfg.RetryPause, c.cfg.RetryPause
	case x.needs(check.leaver):
		c.notify(ctx, &x)
		validIfDiffering = max(valid, periodicRest*time.Since(began)) // the step may be requested for days
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	check.result, check.err, check.obstacle = x, err, ""
	check.expires, check.expiresIfDiffering = time.Now().Add(valid), time.Now().Add(validIfDiffering)
	close(check.done)
}

// compareUntilVotersRespond repeats a comparison that a running voter declines, as it does during a compaction. One that
// keeps declining is passed over, or a member with a broken replica could not be removed.
func (c *Checker) compareUntilVotersRespond(ctx context.Context, plan comparison) (comparison, error) {
	for round, began := 1, time.Now(); ; round++ {
		x, err := c.conduct(ctx, plan)
		declined := slices.ContainsFunc(plan.region.Voters(), func(store raftid.StoreID) bool {
			failure := x.failures[store]
			return failure != nil && !errors.Is(failure, errDown) && !errors.Is(failure, errSlow)
		})
		if err != nil || !declined || round == verifyRounds || time.Since(began) >= digestTimeout {
			return x, err
		}
		err = task.Sleep(ctx, c.cfg.RetryPause)
		if err != nil {
			return x, err
		}
	}
}

// Annotate adds to the report of a region's leader why AdmitChange holds up a step.
func (c *Checker) Annotate(r *pdpb.GroupReport) {
	s := &c.departures
	s.mu.Lock()
	defer s.mu.Unlock()
	if check := s.checks[r.Group]; check != nil && c.isCurrent(check, r.Epoch) {
		r.Comparing, r.Obstacle, r.Undecided = check.expires.IsZero(), check.obstacle, check.undecided
	}
}
