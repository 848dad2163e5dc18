// Package diskwatch detects a stalled disk, and data that was deleted while in use.
//
// Raft heartbeats need no disk, so a node whose disk hangs would keep its leaderships and stop the
// cluster. While Monitor.Err is set, the node reports that it is not ready, and Monitor.Facts decide
// whether its peers treat it as down. It rejoins as soon as the operation completes.
package diskwatch

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
)

const (
	// slowAfter is etcd's threshold for its slow fdatasync warning.
	slowAfter = time.Second
	// stallAfterMin keeps a single slow sync from causing elections.
	stallAfterMin = 2 * time.Second
	// repeatEvery is how often a lasting stall is logged.
	repeatEvery = 30 * time.Second
)

// Source is a component that writes to disk.
type Source struct {
	Name string
	// Wait returns the age of its oldest unfinished operation, or zero. It must not block.
	Wait func() time.Duration
	// Gone returns the proof that its files were deleted, or nil. It must not block, and may be nil.
	Gone func() error
}

// Monitor classifies the waits of its sources.
type Monitor struct {
	sources    []Source
	stallAfter time.Duration
	log        *zap.Logger

	slowUntil atomic.Int64
	peers     atomic.Pointer[peerDisks]

	lost    context.Context
	setLost context.CancelFunc

	// Owned by the caller of Poll.
	logged time.Duration // the wait last logged, or zero
}

// New returns a monitor. A longer election timeout raises the stall threshold with it, since
// operators set one to tolerate slow disks.
func New(electionTimeout time.Duration, log *zap.Logger, sources ...Source) *Monitor {
	m := &Monitor{sources: sources, stallAfter: max(stallAfterMin, electionTimeout), log: log}
	m.lost, m.setLost = context.WithCancel(context.Background())
	return m
}

// Lost returns a context that ends when Poll finds that the data is Gone.
func (m *Monitor) Lost() context.Context { return m.lost }

// Longest returns the source that has waited longest, and its wait. Any goroutine.
func (m *Monitor) Longest() (name string, wait time.Duration) {
	for _, s := range m.sources {
		if w := s.Wait(); w > wait {
			name, wait = s.Name, w
		}
	}
	return name, wait
}

// Gone returns the proof that the node's data was deleted, or nil. The WAL acknowledges no entry or vote from then on,
// and the result never returns to nil. Any goroutine.
func (m *Monitor) Gone() error {
	for _, s := range m.sources {
		if s.Gone == nil {
			continue
		}
		if err := s.Gone(); err != nil {
			return fmt.Errorf("member has lost its data: %w", err)
		}
	}
	return nil
}

// Err returns Gone, or describes the current stall if there is one. It does not depend on Poll. Any goroutine.
func (m *Monitor) Err() error {
	if err := m.Gone(); err != nil {
		return err
	}
	if name, wait := m.Longest(); wait >= m.stallAfter {
		return fmt.Errorf("disk stalled: %s has waited %v for a write", name, wait.Round(100*time.Millisecond))
	}
	return nil
}

// Poll logs what has changed since the last call.
func (m *Monitor) Poll() {
	if err := m.Gone(); err != nil && m.lost.Err() == nil {
		m.setLost()
		m.log.Error("data was deleted; this member no longer votes, and serves only snapshots and backups; if no majority is intact, save a snapshot from it before it stops", zap.Error(err))
	}
	name, wait := m.Longest()
	stalled, wasStalled := wait >= m.stallAfter, m.logged >= m.stallAfter
	switch {
	case wasStalled && !stalled:
		m.log.Info("disk stall ended")
		m.logged = 0
	case stalled && (!wasStalled || wait >= m.logged+repeatEvery):
		m.log.Error("disk stalled; this member is not ready and a healthy majority will replace its leaders",
			zap.String("component", name), zap.Duration("waited", wait))
		m.logged = wait
	case wait < slowAfter:
		m.logged = 0
	case m.logged == 0:
		m.log.Warn("disk operation is slow", zap.String("component", name), zap.Duration("waited", wait))
		m.logged = wait
	}
}
