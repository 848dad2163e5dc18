package health

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore/standing"
)

const (
	// catchUpWait is how long a check waits for the replicas. Kubernetes' probes time out after a second by default.
	catchUpWait = 300 * time.Millisecond
	catchUpPoll = 20 * time.Millisecond
)

// catchUp is a store's progress from its start until its voters have applied what it missed.
type catchUp struct {
	done    atomic.Bool
	samples atomic.Int64 // taken by the Monitor
	origin  time.Time

	mu sync.Mutex
	standing.CatchUp
}

// CaughtUp reports whether a check has succeeded. It does not block.
func (m *Monitor) CaughtUp() bool { return m.catchUp.done.Load() }

// CheckCaughtUp fails until the store's voters have caught up once, and then costs nothing.
func (m *Monitor) CheckCaughtUp(ctx context.Context) error {
	c := &m.catchUp
	deadline := time.Now().Add(catchUpWait)
	for !c.done.Load() {
		target, err := m.catchUpTarget(ctx)
		if err != nil {
			return err
		}
		lagging := m.lagging(target)
		if len(lagging) == 0 {
			c.noteReached(target)
			continue
		}
		if time.Now().After(deadline) {
			return laggingError(lagging)
		}
		if err := task.Sleep(ctx, catchUpPoll); err != nil {
			return err
		}
	}
	return nil
}

func (c *catchUp) noteReached(cut pdpb.Cut) {
	c.mu.Lock()
	defer c.mu.Unlock()
	caughtUp := c.Reached(uint64(cut))
	if caughtUp {
		c.done.Store(true)
	}
}

func (m *Monitor) catchUpTarget(ctx context.Context) (pdpb.Cut, error) {
	c := &m.catchUp
	c.mu.Lock()
	kept, ok := c.Target(time.Since(c.origin))
	c.mu.Unlock()
	if ok {
		return pdpb.Cut(kept), nil
	}
	target, err := m.cfg.Local.ReadPoint(ctx)
	if err != nil {
		return 0, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Aim(uint64(target), time.Since(c.origin))
	return target, nil
}

// lagging leaves out the regions that have no leader to catch up with. A store that has just started does not know
// yet which those are.
func (m *Monitor) lagging(target pdpb.Cut) []raftid.GroupID {
	groups := m.cfg.Local.Lagging(target)
	if len(groups) == 0 || m.catchUp.samples.Load() < samplesPerLimit {
		return groups
	}
	leaderless := map[raftid.GroupID]bool{}
	for _, p := range m.Report().Problems {
		if p.Store == 0 && (p.Kind == NoQuorum || p.Kind == NoLeader) {
			leaderless[p.Region] = true
		}
	}
	// A leader commits nothing while its quorum waits for a copy, which may be this store's.
	for s := range m.cfg.Local.Samples {
		if s.HasLeader || s.ReceivingSnapshot {
			delete(leaderless, s.Region)
		}
	}
	return slices.DeleteFunc(groups, func(id raftid.GroupID) bool { return leaderless[id] })
}

func laggingError(groups []raftid.GroupID) error {
	var names []string
	for _, id := range groups[:min(len(groups), namedMax)] {
		if id == raftid.PDGroup {
			names = append(names, "the placement group")
		} else {
			names = append(names, fmt.Sprintf("region %d", id))
		}
	}
	if more := len(groups) - namedMax; more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	return fmt.Errorf("this member has not caught up since it started: %s", strings.Join(names, ", "))
}

// awaitCaughtUp makes the result independent of when probes arrive.
func (m *Monitor) awaitCaughtUp(ctx context.Context, interval time.Duration) {
	logged := time.Now().Add(interval - remindEvery) // most starts need no message
	for {
		err := m.CheckCaughtUp(ctx)
		if err == nil {
			break
		}
		if ctx.Err() == nil && time.Since(logged) >= remindEvery {
			logged = time.Now()
			m.cfg.Logger.Info("not ready until local replicas have caught up", zap.Error(err))
		}
		if task.Sleep(ctx, interval) != nil {
			return
		}
	}
	m.cfg.Logger.Info("local replicas have caught up")
	m.awaitCopies(ctx, interval)
}

// awaitCopies waits until a learner member, which has no voters to wait for, has the regions that it is to receive.
func (m *Monitor) awaitCopies(ctx context.Context, interval time.Duration) {
	for m.cfg.Local.IsLearner() {
		target, err := m.catchUpTarget(ctx)
		if err != nil {
			m.cfg.Logger.Debug("failed to get a read point for the local learners", zap.Error(err))
		} else if m.cfg.Local.HasCopies(target) {
			m.index.copied.Store(true)
			return
		}
		if task.Sleep(ctx, interval) != nil {
			return
		}
	}
}
