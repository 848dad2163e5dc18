package diskwatch

import "time"

const (
	// slowFor is how long a slow operation keeps a disk from counting as healthy.
	slowFor = 10 * time.Second
	// hungAfter is the wait after which a node withdraws whatever its peers do.
	hungAfter = 30 * time.Second
)

// Slow reports whether an operation is slow or recently was. now is monotonic from any origin. Call it regularly.
// Any goroutine.
func (m *Monitor) Slow(now time.Duration) bool {
	if _, wait := m.Longest(); wait >= slowAfter {
		m.slowUntil.Store(int64(now + slowFor))
	}
	return int64(now) < m.slowUntil.Load()
}

// SetPeers records how many of the voting members respond and are not Slow. Any goroutine.
func (m *Monitor) SetPeers(healthy, voters int) { m.needed.Store(healthy <= voters/2) }

// Withdrawn reports whether peers should treat this node as down. That helps only if a majority can go on without
// it. If shared storage slows all nodes, it would turn slow writes into elections that cannot finish. Any goroutine.
func (m *Monitor) Withdrawn() bool {
	_, wait := m.Longest()
	return wait >= m.stallAfter && (wait >= hungAfter || !m.needed.Load())
}
