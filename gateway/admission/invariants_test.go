package admission

import (
	"errors"
	"fmt"
	"slices"
)

// check compares every sum and index of a queue with the requests that wait or run.
func (q *Queue) check(live []*Request) error {
	var problems []error
	equal := func(what string, got, want int64) {
		if got != want {
			problems = append(problems, fmt.Errorf("%s is %d, want %d", what, got, want))
		}
	}
	var requests, releases, bytes, units, running, lightRunning, waiting, parked, throttled, expiring int64
	flows, lanes := map[*flow]int64{}, map[*lane]int64{}
	places := map[*room]int64{}
	charges, waitingUnits := map[*tenant]int64{}, map[*tenant]int64{}
	count := func(n *int64, when bool, by int64) {
		if when {
			*n += by
		}
	}
	for _, r := range live {
		waits := r.state == Waiting
		count(&releases, r.releases(), 1)
		count(&requests, !r.releases(), 1)
		count(&bytes, !r.releases(), r.Bytes)
		count(&units, r.flow != nil, max(r.Units, 1))
		count(&running, !waits && r.counted, r.Units)
		count(&lightRunning, !waits && r.counted && r.light, r.Units)
		count(&waiting, waits, 1)
		count(&expiring, waits && !r.releases(), 1)
		count(&parked, r.parked, 1)
		count(&throttled, r.flow == nil, 1)
		if r.flow != nil {
			flows[r.flow]++
		}
		if r.lane != nil {
			lanes[r.lane]++
		}
		if r.Release && !r.Vital {
			places[q.releaseRoom] += q.releaseRoom.placesOf(r)
		} else if r.flow == nil && !r.Vital {
			places[q.rateRoom] += q.rateRoom.placesOf(r)
		}
		if r.Bill == nil {
			continue
		}
		if r.Bill.Paid() != (r.flow != nil) {
			problems = append(problems, fmt.Errorf("request %d has paid: %t", r.seq, r.Bill.Paid()))
		}
		for i, c := range r.Bill.Charges[:min(r.Bill.paid+1, len(r.Bill.Charges))] {
			charges[c.flow.tenant]++
			if i == r.Bill.paid {
				waitingUnits[c.flow.tenant] += c.Units
			}
		}
	}
	equal("requests", q.requests, requests)
	equal("releases", q.releases, releases)
	equal("bytes", q.bytes, bytes)
	equal("units", q.units, units)
	equal("running", q.running, running)
	equal("lightRunning", q.lightRunning, lightRunning)
	equal("waiting", int64(q.waiting), waiting)
	equal("expiries", int64(q.expiries.Len()), expiring)
	equal("parked", int64(q.parked), parked)
	equal("throttled", int64(q.throttled), throttled)
	equal("flows", int64(len(q.flows)), int64(len(flows)))
	equal("lanes", int64(len(q.lanes)), int64(len(lanes)))
	var turns int64
	for f, n := range flows {
		equal("a flow's requests", f.requests, n)
		count(&turns, f.waiting() > 0, 1)
	}
	equal("turns", int64(q.turns.Len()), turns)
	for l, n := range lanes {
		equal("a lane's requests", int64(l.requests), n)
	}
	for _, m := range []*room{q.rateRoom, q.releaseRoom} {
		equal("a room's places", m.all.places, places[m])
		problems = append(problems, m.all.check())
		if m.all.places > m.capacity+m.capacity/4 {
			problems = append(problems, fmt.Errorf("a room of %d holds %d", m.capacity, m.all.places))
		}
	}
	var tenantFlows int64
	for _, t := range q.rates.tenants {
		tenantFlows += int64(len(t.flows))
		equal("a tenant's charges", int64(t.charges), charges[t])
		equal("a tenant's waiting units", t.waitingUnits, waitingUnits[t])
		if t.tokens > t.tokensMax() || t.reserve > t.reserveMax() || t.reserve < -smallUnits {
			problems = append(problems, fmt.Errorf("tenant %s has %v tokens and a reserve of %v", t.name, t.tokens, t.reserve))
		}
		if slices.Contains(q.rates.throttled, t) != (len(t.waiting) > 0) {
			problems = append(problems, fmt.Errorf("tenant %s has %d waiting flows, and the list disagrees", t.name, len(t.waiting)))
		}
	}
	equal("the tenants' flows", int64(q.rates.flows), tenantFlows)
	return errors.Join(problems...)
}

func (g *group) check() error {
	if g.children == nil {
		return nil
	}
	var sum int64
	for _, c := range g.children {
		if err := c.check(); err != nil {
			return err
		}
		if c.places <= 0 {
			return errors.New("an empty group remains")
		}
		sum += c.places
	}
	if sum != g.places || g.bySize.Len() != len(g.children) {
		return fmt.Errorf("a group has %d places and %d sorted children; its %d children have %d", g.places, g.bySize.Len(), len(g.children), sum)
	}
	return nil
}
