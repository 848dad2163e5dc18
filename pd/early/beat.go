package early

import "time"

const (
	// beatMax is the longest time from one early cut to the next. It is an eighth of the 100 ms within which
	// Kubernetes' writes should end, and a write may wait for two beats.
	beatMax = 12 * time.Millisecond
	// The beat grows from nothing to beatMax between these shares of the processors. Queues for CPU grow
	// quickly above the second. The beat lowers the use, so a single threshold would switch it on and off.
	beatFromBusy, beatFullBusy = 0.6, 0.8
	// restMin is the shortest rest that a timer can keep.
	restMin = time.Millisecond
	// Each useless rest in a row multiplies the number of rounds until the next attempt, up to a few seconds' worth.
	skipFactor, skipsMax = 4, 1024
	// memory is how long a useful rest or a remote report counts. It spans dozens of rounds.
	memory = time.Second
)

// Beat spaces early cuts while CPU is short (Y10). A round costs each store a sync, two messages and a dozen wake-ups
// whatever it carries, so rounds that follow each other at once use all CPU long before the store is full.
//
// Resting helps only if more writes arrive meanwhile. Clients that each wait for their last response send theirs at
// once, and the rest would merely slow them down. The zero value is ready to use.
type Beat struct {
	began  time.Duration // the last early cut
	period time.Duration // that follows it
	ended  bool          // EndRound has been called for it

	// A rest lasts until restUntil, and its second half begins at lateFrom. restUntil is zero between rests.
	lateFrom, restUntil time.Duration
	writes, lateWrites  int // arrived since began, and of those since lateFrom

	skips, backoff           int // rounds
	spacedUntil, remoteUntil time.Duration
}

// BeginRound tells that an early cut was proposed. busy is the share of the processors that is in use.
func (b *Beat) BeginRound(now time.Duration, busy float64) {
	shortage := min(max((busy-beatFromBusy)/(beatFullBusy-beatFromBusy), 0), 1)
	b.began, b.period, b.ended = now, time.Duration(shortage*float64(beatMax)), false
	b.restUntil, b.writes, b.lateWrites = 0, 0, 0
}

// RemoteReport tells that a region is led elsewhere. Its entries cannot share a round, so a rest would only delay them.
func (b *Beat) RemoteReport(now time.Duration) { b.remoteUntil = now + memory }

// Spaced reports whether a recent rest was useful. Rounds are then short, which shows that the links are fast.
func (b *Beat) Spaced(now time.Duration) bool { return now < b.spacedUntil }

// Arrived tells that writes have reached a region's leader.
func (b *Beat) Arrived(writes int, now time.Duration) {
	b.writes += writes
	if b.restUntil != 0 && now >= b.lateFrom {
		b.lateWrites += writes
	}
}

// Ended reports whether EndRound has been called for the last round.
func (b *Beat) Ended() bool { return b.ended }

// EndRound tells that the cut was decided, and returns the length of the rest that begins, if any. There is none unless
// a write arrived during the round, so a lone client never waits.
func (b *Beat) EndRound(now time.Duration) time.Duration {
	b.ended = true
	rest := b.began + b.period - now
	if b.writes == 0 || rest < restMin || now < b.remoteUntil {
		return 0
	}
	if b.skips > 0 {
		b.skips--
		return 0
	}
	b.lateFrom, b.restUntil = now+rest/2, now+rest
	return rest
}

// Advance ends a rest that is over, and reports whether the next cut must still wait.
func (b *Beat) Advance(now time.Duration) (resting bool) {
	if b.restUntil == 0 {
		return false
	}
	if now < b.restUntil {
		return true
	}
	b.judgeRest(now)
	b.restUntil = 0
	return false
}

// judgeRest counts a rest as useful if writes arrived in its second half at half of the round's mean rate or more.
func (b *Beat) judgeRest(now time.Duration) {
	lateRate := float64(b.lateWrites) / float64(now-b.lateFrom)
	meanRate := float64(b.writes) / float64(now-b.began)
	if lateRate >= meanRate/2 {
		b.backoff /= skipFactor
		b.spacedUntil = now + memory
		return
	}
	b.skips = b.backoff
	b.backoff = min(max(skipFactor*b.backoff, 1), skipsMax)
}
