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
	// Busy returns the share of the processors that is in use. Nil turns the spacing of early cuts off.
	Busy func() float64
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

// Arrived tells that writes have reached a local leader of a region.
func (h *Host) Arrived(writes int) {
	r := h.replica.Load()
	if r == nil || !r.early.hasBeat() || r.early.group.Load() == nil {
		return
	}
	in := &r.early.in
	in.Lock()
	defer in.Unlock()
	in.beat.Arrived(writes, r.cfg.Now())
}

// Spaced reports whether early cuts follow a beat now.
func (h *Host) Spaced() bool {
	r := h.replica.Load()
	if r == nil || !r.early.hasBeat() {
		return false
	}
	in := &r.early.in
	in.Lock()
	defer in.Unlock()
	return in.beat.Spaced(r.cfg.Now())
}

// beginRound follows the proposal of an early cut.
func (c *earlyCuts) beginRound() {
	if !c.hasBeat() {
		return
	}
	busy := c.r.cfg.Pacing.Busy() // may read a file, so regions must not wait for it
	c.in.Lock()
	defer c.in.Unlock()
	c.in.beat.BeginRound(c.r.cfg.Now(), busy)
}

// remoteReport follows a report from another store.
func (c *earlyCuts) remoteReport() {
	if !c.hasBeat() {
		return
	}
	c.in.Lock()
	defer c.in.Unlock()
	c.in.beat.RemoteReport(c.r.cfg.Now())
}

// hasBeat reports whether early cuts may follow a beat (Y10). Any goroutine.
func (c *earlyCuts) hasBeat() bool {
	cfg := &c.r.cfg
	return cfg.Pacing.Busy != nil && cfg.Pacing.After != nil && cfg.Now != nil
}

// restsLocked reports whether the next cut waits for the beat. If so, the replica is woken afterwards. Events do not
// wait, nor does what decides a transaction, because it holds locks.
func (c *earlyCuts) restsLocked() bool {
	r, beat := c.r, &c.in.beat
	if !c.in.busy || !c.hasBeat() || c.welcome() == nil || len(r.queue) > 0 || r.cutter.Deciding() {
		return false
	}
	now := r.cfg.Now()
	if !beat.Ended() {
		rest := beat.EndRound(now)
		if rest == 0 {
			return false
		}
		r.cfg.Pacing.After(rest, r.cfg.Wake)
		if observe := r.cfg.Pacing.CutDelay; observe != nil {
			observe(rest)
		}
	}
	return beat.Advance(now)
}
