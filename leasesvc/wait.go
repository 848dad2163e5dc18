package leasesvc

import (
	"context"
	"slices"
	"time"

	"braid/pd/pdpb"
)

// Requests that cannot be served yet, as during an election, wait in one queue per region. One goroutine retries a few
// of them in turn, and more as soon as those succeed. If each polled by itself, thousands would keep the confirmation
// that they wait for from the CPU and from the service's lock.

const (
	// The pause before a retry doubles from pauseMin, about a local quorum round, to at most pauseMax.
	pauseMin, pauseMax = 5 * time.Millisecond, 100 * time.Millisecond
	// retriesPerPoll requests are retried after a pause, and as many for each retry that succeeds. Three round trips
	// thus release a whole batch.
	retriesPerPoll = 16
	// A leader's confirmation is valid for one election timeout (L6).
	// So a pause is at most a quarter of that time, which leaves the rest for the retry's round trip.
	pausesPerElection = 4
)

// longestPauseLocked is the limit of the pause before a retry.
func (s *Service) longestPauseLocked() time.Duration {
	return min(pauseMax, s.mu.core.o.Extend/pausesPerElection)
}

// asked is a request in progress. It is in at most one queue, and belongs to whoever took it from there.
type asked struct {
	ctx    context.Context
	q      request
	done   chan answer   // buffered; gets Renewed, Unknown or forget
	region pdpb.RegionID // at the last try; 0 if unknown
	pause  time.Duration // 0 until it has to wait
	since  time.Duration // when it last joined a waitQueue
}

// waitQueue holds a region's waiting requests, oldest first. Their callers bound it. Service.mu guards it.
type waitQueue struct {
	requests  []*asked
	succeeded int           // retries, since the last take
	wake      chan struct{} // buffered
}

// take removes the requests to retry. They include all that have waited since overdue.
func (w *waitQueue) take(overdue time.Duration) []*asked {
	n := min(len(w.requests), retriesPerPoll*max(1, w.succeeded))
	for n < len(w.requests) && w.requests[n].since <= overdue {
		n++
	}
	taken := slices.Clone(w.requests[:n])
	clear(w.requests[:n])
	w.requests, w.succeeded = w.requests[n:], 0
	return taken
}

// settleLocked returns an answer to its caller, or makes the request wait.
func (s *Service) settleLocked(a *asked, result answer) {
	switch result.out {
	case Renewed, Unknown, forget:
		s.finishedLocked(a)
		a.done <- result
		return
	}
	w := s.mu.waiting[a.region]
	if w == nil {
		region := a.region
		w = &waitQueue{wake: make(chan struct{}, 1)}
		if !s.goLocked(func() { s.poll(region, w) }) {
			return // the caller sees that the service has stopped
		}
		s.mu.waiting[region] = w
	}
	a.pause = min(max(2*a.pause, pauseMin), s.longestPauseLocked())
	a.since = s.now()
	w.requests = append(w.requests, a)
}

// finishedLocked releases more of a region's requests after one that had waited.
func (s *Service) finishedLocked(a *asked) {
	if w := s.mu.waiting[a.region]; w != nil && a.pause > 0 {
		w.succeeded++
		s.wakeLocked(a.region)
	}
}

// wakeLocked ends the pause of a region's queue.
func (s *Service) wakeLocked(region pdpb.RegionID) {
	if w := s.mu.waiting[region]; w != nil {
		select {
		case w.wake <- struct{}{}:
		default:
		}
	}
}

// poll retries a region's requests until none waits.
func (s *Service) poll(region pdpb.RegionID, w *waitQueue) {
	for {
		s.mu.Lock()
		if len(w.requests) == 0 {
			delete(s.mu.waiting, region)
			s.mu.Unlock()
			return
		}
		pause := w.requests[0].pause
		s.mu.Unlock()
		select {
		case <-w.wake:
		case <-time.After(pause):
		case <-s.ctx.Done():
			return
		}
		s.mu.Lock()
		// Each is retried once per election timeout, which is below any TTL, so it keeps postponing its expiry (L6).
		retries := w.take(s.now() + s.longestPauseLocked() - s.mu.core.o.Extend)
		s.mu.Unlock()
		for _, a := range retries {
			s.retry(a)
		}
	}
}

func (s *Service) retry(a *asked) {
	if a.ctx.Err() == nil {
		s.try(a)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.finishedLocked(a) // abandoned requests must not use up the turns of the others
}
