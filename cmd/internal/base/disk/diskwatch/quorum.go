package diskwatch

import (
	"time"

	"braid/raftstore/standing"
)

// slowFor is how long a slow operation keeps a disk from counting as healthy.
const slowFor = 10 * time.Second

// peerDisks is what SetPeers has recorded.
type peerDisks struct{ healthy, voters int }

// Slow reports whether an operation is slow or recently was. now is monotonic from any origin. Call it regularly.
// Any goroutine.
func (m *Monitor) Slow(now time.Duration) bool {
	if _, wait := m.Longest(); wait >= slowAfter {
		m.slowUntil.Store(int64(now + slowFor))
	}
	return int64(now) < m.slowUntil.Load()
}

// SetPeers records how many of the voting members respond and are not Slow. Any goroutine.
func (m *Monitor) SetPeers(healthy, voters int) { m.peers.Store(&peerDisks{healthy, voters}) }

// Facts returns what decides whether peers should treat this node as down. Any goroutine.
func (m *Monitor) Facts() standing.Disk {
	d := standing.Disk{StallAfter: m.stallAfter, Gone: m.Gone() != nil}
	_, d.Wait = m.Longest()
	if p := m.peers.Load(); p != nil {
		d.Healthy, d.Voters = p.healthy, p.voters
	}
	return d
}
