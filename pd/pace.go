package pd

import "time"

// A quorum round costs pd's leader the same whatever it carries, and with many active stores the
// next one is due as soon as it ends. After a crowded round the leader therefore rests for as long
// as the round took, which at most halves the rate of rounds. A quiet cluster never waits.

const (
	restMax = 4 * time.Millisecond
	// restMin is the shortest rest that a timer can keep.
	restMin = 500 * time.Microsecond
	// A cut is crowded with this many writes and this many reports from other stores.
	crowdedWrites, crowdedReports = 16, 3
	// A confirmation of read points is crowded when this many stores are in it or queued behind it.
	crowdedReaders = 4
)

// Pacing lets the leader rest between crowded rounds. It needs Config.Now.
type Pacing struct {
	// After calls a function after a delay, on any goroutine. Nil turns pacing off.
	After func(time.Duration, func())
	// CutDelay and ReadDelay are told how long each delayed round waited. Optional.
	CutDelay, ReadDelay func(time.Duration)
}

// pacer spaces one kind of round. The replica's owner calls it.
type pacer struct {
	cfg     *Config
	delayed func(time.Duration)

	began, restUntil time.Duration
	holding          bool
	heldSince        time.Duration
}

func (p *pacer) enabled() bool { return p.cfg.Pacing.After != nil && p.cfg.Now != nil }

// hold reports whether a round that is due must wait. If so, the replica is woken afterwards.
func (p *pacer) hold() bool {
	if p.restUntil == 0 {
		return false
	}
	now := p.cfg.Now()
	if now < p.restUntil && !p.holding {
		p.holding, p.heldSince = true, now
		p.cfg.Pacing.After(p.restUntil-now, p.cfg.Wake)
	}
	return now < p.restUntil
}

func (p *pacer) begin() {
	if !p.enabled() {
		return
	}
	if p.began = p.cfg.Now(); p.holding && p.delayed != nil {
		p.delayed(p.began - p.heldSince)
	}
	p.reset()
}

func (p *pacer) end(crowded bool) {
	if p.reset(); !crowded || !p.enabled() {
		return
	}
	if now := p.cfg.Now(); now-p.began >= restMin {
		p.restUntil = now + min(now-p.began, restMax)
	}
}

func (p *pacer) reset() { p.restUntil, p.holding = 0, false }
