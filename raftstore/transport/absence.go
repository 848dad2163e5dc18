package transport

import (
	"sync"
	"time"

	"braid/internal/raftid"
)

const (
	// stopDownAfters is how long an announcement explains a peer's end, in multiples of DownAfter. It outlasts a stop.
	stopDownAfters = 15
	// plannedAbsenceMax is how long a peer may stay away after a planned stop before that causes a warning.
	plannedAbsenceMax = 5 * time.Minute
)

// absence tells a peer's planned stop from a failure. It decides only what is logged. The zero value expects nothing.
type absence struct {
	mu            sync.Mutex
	stoppingUntil time.Time // the peer's end is planned
	expectedUntil time.Time // connections to it may fail
}

// announce notes that the peer has said that it stops as planned.
func (a *absence) announce(now time.Time, downAfter time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.stoppingUntil = now.Add(stopDownAfters * downAfter)
	if a.expectedUntil.Before(a.stoppingUntil) {
		a.expectedUntil = a.stoppingUntil
	}
}

// begin notes that the peer is gone, and reports whether it had announced that.
func (a *absence) begin(now time.Time) (planned bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !now.Before(a.stoppingUntil) {
		a.expectedUntil = time.Time{}
		return false
	}
	a.expectedUntil = now.Add(plannedAbsenceMax)
	return true
}

// end notes the peer's next process, which has announced nothing. After a planned stop, it counts as a new peer.
func (a *absence) end(now time.Time, downAfter time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.stoppingUntil = time.Time{}
	if now.Before(a.expectedUntil) {
		a.expectedUntil = now.Add(newPeerDownAfters * downAfter)
	}
}

func (a *absence) stopping(now time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return now.Before(a.stoppingUntil)
}

// quietUntil returns the time before which failed connections and detours are expected, or least if that is later.
func (a *absence) quietUntil(least time.Time) time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	if least.After(a.expectedUntil) {
		return least
	}
	return a.expectedUntil
}

// Stopping reports whether a peer's last known process has said that it stops. It may have ended since.
func (t *Transport) Stopping(id raftid.StoreID) bool {
	p := t.peer(id)
	return p != nil && (p.claim.load().Stopping || p.claim.absence.stopping(time.Now()))
}

// LocalIsStopping reports whether this store has said that it stops.
func (t *Transport) LocalIsStopping() bool { return t.ownClaim().Stopping }
