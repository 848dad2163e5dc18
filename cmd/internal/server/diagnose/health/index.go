package health

import (
	"sync"
	"sync/atomic"

	"braid/raftstore/standing"
)

// shownIndex is the Raft index in Status, which is held back until the member has caught up (K14).
type shownIndex struct {
	// copied is set once a learner member has the regions that it is to receive.
	copied atomic.Bool

	mu       sync.Mutex
	held     standing.Index
	progress uint64 // of all local replicas, at the last sample
}

// StoredIndex guesses what Status showed before a crash. The node calls it before its peers have sent it anything. A
// learner has PD's log long before its regions, so it begins again from zero.
func (m *Monitor) StoredIndex() uint64 {
	if m.cfg.Local.IsLearner() {
		return 0
	}
	return m.cfg.Local.LeaderIndex()
}

// HoldIndex begins to hold the index back, from what the member had before this run. The node calls it once it has
// heard of PD's leader, and before it serves Status.
func (m *Monitor) HoldIndex(before uint64) {
	m.index.mu.Lock()
	defer m.index.mu.Unlock()
	m.index.held = standing.NewIndex(before, m.cfg.Local.LeaderIndex())
}

// ShownIndex returns what Status reports in place of an index of PD's log.
func (m *Monitor) ShownIndex(actual uint64) uint64 {
	if m.showsActualIndex() {
		return actual
	}
	m.index.mu.Lock()
	defer m.index.mu.Unlock()
	return m.index.held.Shown(actual)
}

func (m *Monitor) showsActualIndex() bool {
	return m.CaughtUp() && (m.index.copied.Load() || !m.cfg.Local.IsLearner())
}

// advanceIndex is called once a sample.
func (m *Monitor) advanceIndex() {
	if m.showsActualIndex() {
		return
	}
	var progress uint64
	receiving := false
	for s := range m.cfg.Local.Samples {
		progress += s.Progress
		receiving = receiving || s.ReceivingSnapshot
	}
	m.index.mu.Lock()
	defer m.index.mu.Unlock()
	if receiving || progress != m.index.progress {
		m.index.held.Advance()
	}
	m.index.progress = progress
}
