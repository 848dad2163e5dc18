package admission

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/google/btree"
)

// stallAfter is how long a region with writes in flight may complete none before they stop counting.
const stallAfter = 2 * aloneDelay

// lane is the writes for one region. It exists while there are any.
//
// The writes of a stalled region leave the window, so that the other regions of their flows go on. It gets at most
// baseUnits, and further writes are parked: a region that is merely slow must not get all that wait.
type lane struct {
	region   uint64
	requests int // waiting or running
	units    int64
	running  *Request // the first of a list
	// progress is when a write was last served, or when the first of those that run started.
	progress, resumed time.Duration
	stalled           bool
	parked            *btree.BTreeG[*Request]
}

func (q *Queue) laneOf(region uint64) *lane {
	l := q.lanes[region]
	if l == nil {
		l = reuse(&q.spareLanes)
		*l, q.lanes[region] = lane{region: region}, l
	}
	return l
}

func (q *Queue) dropLane(l *lane) {
	delete(q.lanes, l.region)
	keep(&q.spareLanes, l)
}

func (l *lane) full() bool { return l.stalled && l.units >= baseUnits }

func (l *lane) add(now time.Duration, r *Request) {
	if r.next, r.previous = l.running, nil; l.running == nil {
		l.progress = now
	} else {
		l.running.previous = r
	}
	l.running = r
	l.units += r.Units
}

func (l *lane) remove(r *Request) {
	if r.next != nil {
		r.next.previous = r.previous
	}
	if r.previous != nil {
		r.previous.next = r.next
	} else {
		l.running = r.next
	}
	r.next, r.previous = nil, nil
	l.units -= r.Units
}

func (l *lane) park(r *Request) {
	if l.parked == nil {
		l.parked = btree.NewG(treeDegree, byArrival)
	}
	r.parked = true
	l.parked.ReplaceOrInsert(r)
}

func (l *lane) unpark(r *Request) {
	r.parked = false
	l.parked.Delete(r)
}

func (q *Queue) setStalled(l *lane, stalled bool) {
	sign := int64(1)
	if l.stalled = stalled; stalled {
		sign = -1
	}
	for r := l.running; r != nil; r = r.next {
		q.count(r, sign)
	}
}

func (q *Queue) findStalls(now time.Duration) {
	after := max(stallAfter, 2*q.window.target(now))
	for _, l := range slices.SortedFunc(maps.Values(q.lanes), func(a, b *lane) int { return cmp.Compare(a.region, b.region) }) {
		if !l.stalled && l.running != nil && now-l.progress >= after {
			q.setStalled(l, true)
		}
		q.release(l)
	}
}

// settle follows the end of a running write.
func (q *Queue) settle(now time.Duration, l *lane, served bool) {
	if served {
		if l.progress = now; l.stalled {
			l.resumed = now
			q.setStalled(l, false)
		}
	}
	q.release(l)
}

// release returns parked writes to their flows: all once the region has resumed, and otherwise as many as it may get.
func (q *Queue) release(l *lane) {
	for room := baseUnits - l.units; l.parked != nil && l.parked.Len() > 0 && (!l.stalled || room > 0); {
		r, _ := l.parked.Min()
		l.unpark(r)
		q.line(r)
		room -= r.Units
	}
}
