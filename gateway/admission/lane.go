package admission

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/google/btree"
)

const (
	// stallAfter is how long a region with writes in flight may serve none before they stop counting.
	stallAfter = 600 * time.Millisecond
	// probesMax writes may start for a stalled region in each such period.
	probesMax = 32
	// A region's writes in flight are bounded to regionBaseUnits plus what it completes in regionDelayMax. The base is
	// small, because a store serves it for each of its regions and from each gateway.
	regionBaseUnits, regionDelayMax = 8, time.Second
	// knownMax regions are remembered to have served a write.
	knownMax = 4096
)

// lane is the writes for one region. It exists while there are any.
//
// The writes of a stalled region leave the window, so that the other regions of their flows go on. A few more start
// as probes, since only some keys may be blocked. The rest are parked: a region that is merely slow must not get all.
type lane struct {
	region   uint64
	requests int // waiting or running
	// counted and newest are the ends of the list of those that count against the window.
	counted, newest *Request
	// since is when a write was last served, the first counted one started, or the last period of a stall began.
	since   time.Duration
	stalled bool
	probes  int
	parked  *btree.BTreeG[*Request]
	// Units that run, that have started, that had started with the newest served write, and that have been served.
	running, started, reached, done int64
	// limit, unless zero, bounds the backlog. Otherwise the whole window would gather at the slowest region.
	limit int64
}

func (q *Queue) enterLane(r *Request) {
	if r.lane = q.lanes[r.Region]; r.lane == nil {
		r.lane = reuse(&q.spareLanes)
		*r.lane, q.lanes[r.Region] = lane{region: r.Region}, r.lane
		// Under overload, a new region must first show its rate. One that was just split off would otherwise take
		// the window and all probes before it has a leader, and then serve them too slowly.
		if q.parked > 0 && !q.known.Contains(r.Region) {
			r.lane.limit = regionBaseUnits
		}
	}
	r.lane.requests++
}

func (q *Queue) leaveLane(r *Request) {
	if r.lane.requests--; r.lane.requests == 0 {
		if r.lane.done > 0 {
			q.known.Add(r.lane.region, struct{}{})
		}
		delete(q.lanes, r.lane.region)
		keep(&q.spareLanes, r.lane)
	}
	r.lane = nil
}

// relocate moves a waiter that is not parked to the lane of its present region.
func (q *Queue) relocate(r *Request) {
	if r.Locator == nil {
		return
	}
	if r.Region = r.Locator.Locate(); r.Region != r.lane.region {
		q.leaveLane(r)
		q.enterLane(r)
	}
}

func (l *lane) full() bool { return l.room() <= 0 }

// room is how many more writes of one unit may start.
func (l *lane) room() int {
	backlog := min(l.running, l.started-l.reached) // a write that has been overtaken is blocked, and not queued
	switch {
	case l.stalled && l.limit > 0 && backlog >= l.limit:
		return 1 - l.probes // a slow region serves in large batches, and may be slower than the probes
	case l.stalled:
		return probesMax - l.probes
	case l.limit == 0:
		return math.MaxInt
	}
	return int(l.limit - backlog)
}

func (l *lane) add(now time.Duration, r *Request) {
	if r.next, r.previous = nil, l.newest; l.counted == nil {
		l.counted, l.since = r, now
	} else {
		l.newest.next = r
	}
	l.newest = r
}

func (l *lane) remove(r *Request) {
	if r.next != nil {
		r.next.previous = r.previous
	} else {
		l.newest = r.previous
	}
	if r.previous != nil {
		r.previous.next = r.next
	} else {
		l.counted = r.next
	}
	r.next, r.previous = nil, nil
}

func (q *Queue) park(r *Request) {
	l := r.lane
	if l.parked == nil {
		l.parked = btree.NewG(treeDegree, byArrival)
	}
	if !r.deferred {
		q.deferred[l.region] += r.Units
	}
	r.parked, r.deferred = true, true
	q.parked++
	l.parked.ReplaceOrInsert(r)
}

// TakeDeferred returns, by region, the units that were parked since the last call, less those that started after they
// had been. Added to what a region has received, that is its demand, however slowly it serves.
func (q *Queue) TakeDeferred() map[uint64]int64 {
	taken := q.deferred
	q.deferred = map[uint64]int64{}
	return taken
}

func (q *Queue) unpark(r *Request) {
	r.parked = false
	q.parked--
	r.lane.parked.Delete(r)
}

func (q *Queue) sortedLanes() []*lane {
	return slices.SortedFunc(maps.Values(q.lanes), func(a, b *lane) int { return cmp.Compare(a.region, b.region) })
}

func (q *Queue) findStalls(now time.Duration) {
	after := max(stallAfter, 2*q.window.target(now))
	for _, l := range q.sortedLanes() {
		if now-l.since < after || l.counted == nil && !l.stalled && !l.full() {
			// The region serves others, so a write this old is blocked.
			for l.counted != nil && now-l.counted.since >= 2*after {
				q.discount(l.counted)
			}
			q.release(now, l, l.room())
			continue
		}
		for l.counted != nil {
			q.discount(l.counted)
		}
		l.since, l.stalled, l.probes = now, true, 0
		q.release(now, l, l.room())
	}
}

// served notes a region's progress, and its rate during the write.
func (q *Queue) served(now time.Duration, r *Request) {
	l := r.lane
	l.since, l.stalled, l.done, l.reached = now, false, l.done+r.Units, max(l.reached, r.position)
	l.limit = regionBaseUnits + (l.done-r.doneBefore)*int64(regionDelayMax/time.Microsecond)/max((now-r.since).Microseconds(), 1)
	q.release(now, l, min(l.room(), 2)) // each tick releases the rest
}

// release returns up to n parked writes to their flows. Their wait for the window begins now.
func (q *Queue) release(now time.Duration, l *lane, n int) {
	for ; n > 0 && l.parked != nil && l.parked.Len() > 0; n-- {
		r, _ := l.parked.Min()
		q.unpark(r)
		r.since = now
		q.line(r)
	}
}
