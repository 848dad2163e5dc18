package sim

import (
	"time"

	"braid/gateway/admission"
)

// In a scenario with a rate, all clients belong to one tenant. Two of its flows flood, beside its light flow and its
// releases.

const (
	// tenantRate is well below what three stores serve, so that the rate holds the flood back, and not the window.
	tenantRate = storeCapacity * 3 / 10
	// The design bounds a tenant to ratePercentMax of its rate over ratePeriod. The flood lasts for tenantFloodTime.
	ratePeriod, tenantFloodTime = 10 * time.Second, 14 * time.Second
	ratePercentMax              = 120
	// tolerancePercent is how far a tenant may fall short of its rate, and a flow miss its weight.
	tolerancePercent = 10
	// releaseEvery gives about twice the releases that their flow may start, so they come to wait beyond the patience.
	releaseEvery = 25 * time.Millisecond
)

var (
	tenantPrefix = []byte("/tenant/")
	weightedFlow = &flow{prefix: []byte("/weighted/"), weight: 3}
	tenantFloods = []*flow{heavyFlow, weightedFlow}
	// releaseFlow has the prefix of a flood, so only Z7 sets it apart.
	releaseFlow = &flow{prefix: heavyFlow.prefix, releases: true}
)

// throttled is a scenario with a rate, on three regions.
func throttled() aim {
	a := overloaded(3, 3)
	a.rate = tenantRate
	return a
}

// bill charges a write to the tenant. Clients choose gateways at random, so each has an equal share of the rate.
func (o *overload) bill(x *write) *admission.Bill {
	w := o.w
	charge := admission.Charge{
		Tenant: tenantPrefix, Flow: x.flow.prefix, Share: float64(w.aim.rate) / gateways, Weight: x.flow.weight, Units: x.Units,
	}
	if w.mut.oneTenantFlow && x.flow.light {
		charge.Flow = heavyFlow.prefix
	}
	if w.mut.noWeight {
		charge.Weight = 0
	}
	if w.mut.doubleRate {
		charge.Share *= 2
	}
	return &admission.Bill{Charges: []admission.Charge{charge}}
}

// exceedRate floods the tenant, and checks each second what it has started in the last ratePeriod (Z8).
func (o *overload) exceedRate() {
	w := o.w
	o.flood()
	began := w.now
	o.lightFrom = began + time.Second
	o.wait(ratePeriod)
	o.checkRate()
	for w.err == nil && w.now-began < tenantFloodTime {
		o.wait(time.Second)
		o.checkRate()
	}
	// At first the tenant spends what it has saved up, in the order of arrival. The last period is after that.
	_, byFlow := o.startedLately()
	got, want := byFlow[weightedFlow], byFlow[heavyFlow]*int(weightedFlow.weight)
	if 100*got < want*(100-tolerancePercent) || 100*got > want*(100+tolerancePercent) {
		w.fail("Z8: a flow of weight %d started %d writes, and one of weight 1 started %d", weightedFlow.weight, got, byFlow[heavyFlow])
	}
}

func (o *overload) checkRate() {
	w := o.w
	started, byFlow := o.startedLately()
	due := w.aim.rate * int(ratePeriod/time.Second)
	w.event("load: the tenant started %d writes of %d: %d heavy, %d weighted, %d light, %d releases",
		started, due, byFlow[heavyFlow], byFlow[weightedFlow], byFlow[lightFlow], byFlow[releaseFlow])
	if 100*started > due*ratePercentMax || 100*started < due*(100-tolerancePercent) {
		w.fail("Z8: the tenant started %d writes in %v, at a rate of %d a second", started, ratePeriod, w.aim.rate)
	}
}

// startedLately counts the writes that were admitted in the last ratePeriod.
func (o *overload) startedLately() (total int, byFlow map[*flow]int) {
	byFlow = map[*flow]int{}
	for _, x := range o.writes {
		if x.admitted > 0 && o.w.now-x.admitted < ratePeriod {
			total++
			byFlow[x.flow]++
		}
	}
	return total, byFlow
}
