package transport

import "time"

const (
	// lingerCalls is how many lingering calls to a peer must be unanswered before the next one waits.
	lingerCalls = 4
	// A call waits for 1/lingerShare of the recent response time, if that is at least lingerMin.
	lingerShare          = 8
	lingerMin, lingerMax = time.Millisecond, 4 * time.Millisecond
)

// linger delays calls of one method so that several share a message. It does so only while they are
// queueing at the peer anyway. The call queue's lock guards it.
type linger struct {
	open    int
	latency time.Duration // moving average
	since   time.Time     // when the oldest waiting call came; zero if none waits
	timer   *time.Timer
}

// hold takes a call and reports whether it waits. If so, wake gets a signal in time.
func (l *linger) hold(now time.Time, wake chan struct{}) bool {
	l.open++
	delay := min(l.latency/lingerShare, lingerMax)
	switch {
	case l.open <= lingerCalls || delay < lingerMin:
		return false
	case !l.since.IsZero():
	case l.timer == nil:
		l.since, l.timer = now, time.AfterFunc(delay, func() { signal(wake) })
	default:
		l.since = now
		l.timer.Reset(delay)
	}
	return true
}

// release ends the wait and returns how long it was.
func (l *linger) release() (waited time.Duration) {
	if !l.since.IsZero() {
		waited, l.since = time.Since(l.since), time.Time{}
		l.timer.Stop()
	}
	return waited
}

func (l *linger) finished(took time.Duration) {
	l.open--
	l.latency += (took - l.latency) / 8
}
