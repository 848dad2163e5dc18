package limit

import "time"

const debtMax = 2 * time.Second

// bucket is one node's share of one prefix's rate. It saves up for a second. A request of any cost may start while it
// is not empty, and later ones wait until the debt is paid.
type bucket struct {
	rate, tokens float64
	filled       time.Duration
	used         float64       // units since the last report
	waiting      int64         // units
	demand       float64       // as last reported
	turn         chan struct{} // held by the first waiter
}

func (b *bucket) fill(now time.Duration) {
	b.tokens, b.filled = min(b.tokens+b.rate*(now-b.filled).Seconds(), b.rate), now
}

// chargeResponse forgives what would take longer than debtMax to pay. One large read would otherwise hold up its
// tenant's lease renewals for minutes.
func (b *bucket) chargeResponse(now time.Duration, units int64) {
	b.fill(now)
	b.tokens, b.used = min(b.tokens, max(b.tokens-float64(units), -b.rate*debtMax.Seconds())), b.used+float64(units)
}

// take charges a request and returns zero, or returns how long to wait before the next attempt.
func (b *bucket) take(now time.Duration, units int64) time.Duration {
	if b.fill(now); b.tokens <= 0 {
		return time.Millisecond + time.Duration(min(-b.tokens/b.rate, 0.1)*float64(time.Second)) // the share may rise
	}
	b.tokens, b.used = b.tokens-float64(units), b.used+float64(units)
	return 0
}

// report applies the cluster's demand, which includes the last report, and returns the demand in the period since.
// Members get what they asked for and equal parts of the rest, which is at least a tenth, so that none is shut out.
func (b *bucket) report(now, period time.Duration, rate, total, members float64) float64 {
	b.fill(now)
	total = max(total, b.demand, 1e-9)
	spare := max(rate-total, rate/10)
	b.rate = spare/members + (rate-spare)*b.demand/total
	if b.demand, b.used = b.used/period.Seconds(), 0; b.waiting > 0 {
		b.demand = 2*b.demand + float64(b.waiting) - min(b.tokens, 0) // clients that wait would have sent more
	}
	return b.demand
}
