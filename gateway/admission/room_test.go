package admission

import (
	"fmt"
	"testing"
	"time"
)

// busyQueue has a window that is taken by writes which do not end.
func busyQueue(l Limits) *Queue {
	q := NewQueue(l, func(*Request) {})
	q.Arrive(0, []byte("/busy/"), &Request{Units: baseUnits})
	q.lightRunning = lightUnitsMax
	return q
}

func TestAReleaseOutlastsTheFloodOfItsFlow(t *testing.T) {
	skipIfShort(t)
	c := newCluster(300, 5*ms, Limits{Requests: 2000, Bytes: 16 << 20, RoundTripMax: 250 * ms},
		&load{flow: "/lock/a/", clients: 3000, pause: 5 * ms}, &load{flow: "/lock/a/", clients: 200, pause: 2 * time.Second, release: true})
	c.run(30 * time.Second)
	for _, x := range c.clients {
		if x.release && (x.refused > 0 || x.served < 1000 || x.p99() > 2*time.Second) || !x.release && x.refused == 0 {
			t.Fatalf("release: %t; %d served, %d refused, p99 %v", x.release, x.served, x.refused, x.p99())
		}
	}
}

func TestAFullRoomRefusesTheNewestOfTheLongestQueue(t *testing.T) {
	for _, kind := range []string{"releases", "rates"} {
		limits := map[string]Limits{"releases": {Requests: 100, Bytes: 100 << 10}, "rates": {Requests: 200, Bytes: 200 << 10}}
		q := busyQueue(limits[kind])
		arrive := func(tenant, flow string, bytes int64) *Request {
			r := &Request{Units: 1, Bytes: bytes, StartBy: patience, Release: kind == "releases"}
			if kind == "rates" {
				r.Bill = &Bill{Charges: []Charge{{Tenant: []byte(tenant), Flow: []byte(tenant + flow), Share: 1, Units: 1000}}}
			}
			q.Arrive(0, []byte(tenant+flow), r)
			return r
		}
		var flood []*Request
		for range 150 {
			flood = append(flood, arrive("/a/", "flood/", 0))
		}
		waiting := int(max(q.rateRoom.all.places, q.releaseRoom.all.places))
		if waiting != 100 || flood[149].state != Displaced {
			t.Fatalf("%s: %d wait, and the last has the state %v", kind, waiting, flood[149].state)
		}
		newest := flood[0]
		for _, r := range flood {
			if r.state == Waiting {
				newest = r
			}
		}
		arrive("/b/", "x/", 0) // a rate lets the first pass
		own, other, huge := arrive("/a/", "health/", 0), arrive("/b/", "x/", 0), arrive("/b/", "y/", 101<<10)
		if own.state != Waiting || other.state != Waiting || newest.state != Displaced || huge.state != Displaced || flood[1].state != Waiting {
			t.Errorf("%s: another flow %v, another tenant %v, the flood's newest %v and oldest %v, a huge request %v",
				kind, own.state, other.state, newest.state, flood[1].state, huge.state)
		}
	}
}

func TestReadsThatReleaseAreBounded(t *testing.T) {
	q := NewQueue(Limits{Requests: 100, Bytes: 100 << 10}, func(*Request) { t.Error("a read waited") })
	admitted := func(flow string, n int) (running int) {
		for range n {
			if q.Arrive(0, []byte(flow), &Request{Release: true}) == Running {
				running++
			}
		}
		return running
	}
	if flood, other := admitted("/flood/", 200), admitted("/other/", 5); flood != 100 || other != 5 {
		t.Errorf("%d of the flood and %d others run", flood, other)
	}
	for i := range 100 {
		admitted(fmt.Sprint(i, "/"), 1)
	}
	if q.releases != 125 {
		t.Errorf("%d releases run", q.releases)
	}
}

func TestAFloodOfDeletionsKeepsItsWindow(t *testing.T) {
	q := NewQueue(testLimits, func(*Request) {})
	for range 500 {
		q.Arrive(0, []byte("/pods/"), &Request{Units: 2, Release: true})
	}
	q.Arrive(0, []byte("/pods/"), &Request{Units: 1, StartBy: patience}) // it exceeds the window
	q.Arrive(0, []byte("/pods/"), &Request{})
	own := q.window.sharedUntil
	q.Arrive(0, []byte("/leases/"), &Request{})
	if own != 0 || q.window.sharedUntil == 0 {
		t.Errorf("the target is short until %v for the flood's own read, and until %v for another's", own, q.window.sharedUntil)
	}
}

func TestThrottledRequestsLeaveRoomForLightFlows(t *testing.T) {
	q := NewQueue(Limits{Requests: 200, Bytes: 200 << 10}, func(*Request) {})
	for range 200 {
		q.Arrive(0, []byte("/reads/"), &Request{})
	}
	for range 100 {
		q.Arrive(0, []byte("/a/"), &Request{StartBy: patience, Bill: &Bill{Charges: []Charge{{Tenant: []byte("/a/"), Share: 1, Units: 1000}}}})
	}
	if state := q.Arrive(0, []byte("/light/"), &Request{}); state != Running {
		t.Errorf("beside %d requests, a light one has the state %v", q.requests, state)
	}
}

func TestAWriteThatWaitedForItsRateIsRefusedOnTime(t *testing.T) {
	const writes, patience = 1000, 5 * time.Second
	q := NewQueue(Limits{Requests: 10 * writes, Bytes: 1 << 30}, func(*Request) {})
	var throttled []*Request
	for range writes {
		bill := &Bill{Charges: []Charge{{Tenant: []byte("a"), Flow: []byte("a"), Share: writes / 4, Units: 1}}}
		r := &Request{Units: 1, StartBy: patience, Slack: 3 * patience, Bill: bill}
		q.Arrive(0, []byte("a"), r)
		if bill.Throttled() {
			throttled = append(throttled, r)
		}
	}
	for now := time.Duration(0); now <= patience; now += tickEvery { // the region serves nothing
		q.Tick(now)
	}
	states := map[State]int{}
	for _, r := range throttled {
		states[r.State()]++
	}
	if states[Waiting] > 0 || states[Expired] < writes/2 {
		t.Errorf("%d writes were refused, and %d still wait", states[Expired], states[Waiting])
	}
}
