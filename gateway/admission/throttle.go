package admission

import (
	"slices"
	"time"
)

// proceed takes a request past its rates and to the window, or makes it wait for the first rate that is used up.
func (q *Queue) proceed(now time.Duration, r *Request) {
	if q.rates.pay(now, r) {
		if r.group != nil && !r.releases() {
			q.rateRoom.remove(r)
		}
		q.enter(now, r.Bill.windowFlow, r)
		return
	}
	f := r.Bill.due().flow
	f.tenant.use.Waited++
	r.Bill.throttled = true
	if r.group == nil && !r.releases() {
		if !q.takePlace(now, q.rateRoom, r, f.tenant.id, f.id) {
			return
		}
	}
	q.beginWait(r)
	q.throttled++
	q.rates.enqueue(r)
}

// unthrottle takes a waiter out of its tenant's queue.
func (q *Queue) unthrottle(r *Request) {
	q.throttled--
	q.rates.dequeue(r)
}

// dispatchTenant lets a tenant's waiters proceed while its rate allows.
func (q *Queue) dispatchTenant(now time.Duration, t *tenant) {
	for r := t.next(now); r != nil; r = t.next(now) {
		if !r.releases() && r.StartBy <= now {
			q.refuse(now, r, Expired)
			continue
		}
		q.dequeue(r)
		t.pay(now, r.Bill.due())
		r.Bill.paid++
		q.proceed(now, r)
		if r.state != Waiting {
			q.decided(r)
		}
	}
}

func (q *Queue) dispatchTenants(now time.Duration) {
	for _, t := range slices.Clone(q.rates.throttled) {
		q.dispatchTenant(now, t)
	}
}

// dispatchPayers is for a bill that was settled, which may have returned units or ended a trial.
func (q *Queue) dispatchPayers(now time.Duration, b *Bill) {
	for i := range b.paid {
		q.dispatchTenant(now, b.Charges[i].flow.tenant)
	}
}

// TakeUse returns what each tenant has done since the last call, by name. Only one caller may use it, and it must do
// so regularly while there are rates, because idle tenants are forgotten here.
func (q *Queue) TakeUse(now time.Duration) []Use { return q.rates.takeUse(now) }

// SetShares changes the shares of the named tenants. Zero removes a rate, and its waiters proceed at the next tick.
func (q *Queue) SetShares(now time.Duration, shares map[string]float64) {
	q.rates.setShares(now, shares)
}
