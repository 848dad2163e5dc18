package transport

import "time"

// met notes a handshake: another incarnation is another process, so what the last one knew is
// gone.
func (p *peer) met(incarnation uint64) {
	p.life.Lock()
	another := p.life.incarnation != 0 && p.life.incarnation != incarnation
	restarted := another && p.alive.Load()
	if another {
		// It has yet to be reached. Who is met for the first time may have been: one that is cut off at
		// that moment must be missed all the same.
		p.life.unanswered, p.life.answered = 0, false
		p.claim.forget()
	}
	if p.life.incarnation != incarnation {
		p.life.incarnation, p.life.since = incarnation, time.Now()
		p.retry()
	}
	p.life.Unlock()
	if restarted {
		p.t.notifyDown(p)
	}
	if another {
		p.claim.absence.end(time.Now(), p.t.cfg.DownAfter)
	}
	p.heard()
}

// heard notes a sign of life.
func (p *peer) heard() {
	p.life.Lock()
	defer p.life.Unlock()
	p.life.silence = 0
	p.revive()
}

// reached notes evidence that the peer receives our messages and can write.
func (p *peer) reached() {
	p.life.Lock()
	defer p.life.Unlock()
	p.life.unanswered, p.life.answered = 0, true
	p.revive()
}

// hasResponded reports whether the peer's present process has ever been reached.
func (p *peer) hasResponded() bool {
	p.life.Lock()
	defer p.life.Unlock()
	return p.life.answered
}

// stalled notes a probe that says that the peer cannot write. Its responses to calls may have counted for up to an
// interval since then, which must not delay the verdict.
func (p *peer) stalled() {
	p.life.Lock()
	defer p.life.Unlock()
	if p.life.answered {
		p.life.unanswered = max(p.life.unanswered, looksPerPing)
	}
}

// shouldPong reports whether to answer a ping. A stalled store still answers each process once,
// because a peer counts unanswered pings only after the first answer.
func (p *peer) shouldPong() bool {
	stalled := p.t.cfg.Stalled != nil && p.t.cfg.Stalled()
	p.life.Lock()
	defer p.life.Unlock()
	first := p.life.ponged != p.life.incarnation
	p.life.ponged = p.life.incarnation
	return first || !stalled
}

// revive makes a peer alive that is heard and reached; under life's lock.
func (p *peer) revive() {
	if !p.missed(p.t.looksMax) && !p.alive.Swap(true) {
		p.life.since = time.Now()
		p.calls.setSilent(false)
		p.revived.Store(true)
	}
}

// missed says that the peer was not heard for too long, or not reached; under life's lock. One that
// is heard and cannot be reached is as good as silent: as the leader of a group it would go on
// telling its followers that it leads and hear none of them, so that nothing is committed and nobody
// elects another.
func (p *peer) missed(looks int) bool {
	return p.life.silence > looks || p.life.unanswered > looks
}

// joined notes that the peer has opened a stream of frames.
func (p *peer) joined() {
	p.life.Lock()
	defer p.life.Unlock()
	p.life.streams++
}

// lost notes that such a stream has ended. The peer may have opened another already.
func (p *peer) lost() {
	p.life.Lock()
	p.life.streams--
	p.life.Unlock()
	p.suspect()
}

// suspect leaves the peer one interval to be heard if its links and its streams of frames are closed, as when its
// process has exited. Links alone prove nothing: a stream may run through a tunnel.
func (p *peer) suspect() {
	if p.links.anyOpen() {
		return
	}
	p.life.Lock()
	defer p.life.Unlock()
	if p.life.streams == 0 {
		p.life.silence = max(p.life.silence, p.t.looksMax-looksPerPing)
	}
}

// starvedTimeouts is for how many timeouts the writes that were sent to a store await their responses, if a lack of CPU can
// explain its silence.
const starvedTimeouts = 4

// look is called at regular intervals. It says, once, that the peer is down, and ends the calls to it.
// A working detour is evidence that the peer runs, so streams get as long again to move there.
func (p *peer) look(detour bool) (down bool) {
	patience := p.t.routes.patience(p.id)
	starved := p.t.routes.eitherBusy(p.id) && p.links.anyOpen()
	p.life.Lock()
	defer p.life.Unlock()
	p.life.silence++
	if p.life.answered {
		p.life.unanswered++
	}
	looks := p.t.looksMax
	if detour {
		looks = 2*looks + patience
	}
	down = p.missed(looks) && p.alive.CompareAndSwap(true, false)
	if down {
		p.life.since = time.Now()
		p.calls.setSilent(true)
	}
	if !starved || p.missed(starvedTimeouts*p.t.looksMax) {
		p.calls.giveUp()
	}
	return down
}
