package admission

import (
	"cmp"
	"math"
	"slices"
	"time"
)

const (
	// Beyond tenantsMax, the children of a pattern count as one tenant. It matches what a round of limits reports.
	tenantsMax = 16384
	// Clients choose their flows, so a tenant's further ones share one flow for each class. A Kubernetes control plane
	// has about 80 prefixes with up to three classes each.
	flowsPerTenantMax = 512
	// tenantFlowsMax bounds the flows of all tenants, to about 10 MB.
	tenantFlowsMax = 4 * tenantsMax
	// An idle flow keeps its estimate for rememberFor, which covers health checks that rotate over many gateways.
	rememberFor = 5 * time.Minute
)

// rates is the tenants of a Queue. flows is the sum of their flows, and throttled has exactly those with waiters.
type rates struct {
	tenants   map[string]*tenant
	throttled []*tenant
	flows     int
}

func (s *rates) tenantOf(now time.Duration, c *Charge) *tenant {
	if t := s.tenants[string(c.Tenant)]; t != nil {
		return t
	}
	name := c.Pattern
	if len(s.tenants) < tenantsMax {
		name = string(c.Tenant)
	}
	if s.tenants[name] == nil {
		s.tenants[name] = newTenant(now, name, c.Share)
	}
	return s.tenants[name]
}

// join finds the flow of a request's due charge, unless it has one.
func (s *rates) join(now time.Duration, r *Request) *tenantFlow {
	c := r.Bill.due()
	if c.flow != nil {
		return c.flow
	}
	t := s.tenantOf(now, c)
	kind := pointClass
	if c.Scan {
		kind = scanClass
	} else if r.releases() {
		kind = releaseClass
	}
	id := hashOf(c.Flow) + uint64(kind)
	if t.flows[id] == nil && (len(t.flows) >= flowsPerTenantMax || s.flows >= tenantFlowsMax) {
		id = uint64(kind)
	}
	if t.flows[id] == nil {
		t.flows[id] = &tenantFlow{tenant: t, id: id, class: kind}
		s.flows++
	}
	c.flow = t.flows[id]
	c.flow.charges++
	t.charges++
	return c.flow
}

// pay pays a request's charges until one has to wait, and reports whether none did.
func (s *rates) pay(now time.Duration, r *Request) bool {
	for b := r.Bill; !b.Paid(); b.paid++ {
		t := s.join(now, r).tenant
		if !t.passes(now, b.due()) {
			return false
		}
		t.pay(now, b.due())
	}
	return true
}

func (s *rates) enqueue(r *Request) {
	t := r.Bill.due().flow.tenant
	if len(t.waiting) == 0 {
		s.throttled = append(s.throttled, t)
	}
	t.enqueue(r)
}

func (s *rates) dequeue(r *Request) {
	t := r.Bill.due().flow.tenant
	t.dequeue(r)
	if len(t.waiting) == 0 {
		i := slices.Index(s.throttled, t)
		s.throttled = slices.Delete(s.throttled, i, i+1)
	}
}

// settle closes the bill of a request that has ended. One that has not run pays nothing.
func (s *rates) settle(now time.Duration, b *Bill, ran, refused bool) {
	for i := range b.Charges {
		c := &b.Charges[i]
		f := c.flow
		if f == nil {
			break
		}
		t := f.tenant
		switch {
		case i == b.paid && refused && b.throttled:
			t.use.Refused++
		case i == b.paid:
		case !ran:
			t.settle(now, c, 0, false)
		case b.Measured:
			t.settle(now, c, c.Used, true)
		case c.Scan && !b.Failed: // a list that was cancelled has done much of its work
			t.settle(now, c, c.advance, false)
		default:
			t.settle(now, c, c.Units, false)
		}
		f.charges--
		f.lastUsed = now
		t.charges--
		t.lastUsed = now
	}
}

// takeUse reports on every tenant, and then forgets what has been idle.
func (s *rates) takeUse(now time.Duration) []Use {
	uses := make([]Use, 0, len(s.tenants))
	crowded := len(s.tenants) > tenantsMax/2
	for _, t := range s.tenants {
		t.fill(now)
		u := t.use
		u.Tenant = t.name
		u.Share = t.share
		u.Backlog = t.waitingUnits + int64(math.Ceil(max(-t.tokens, 0)))
		uses = append(uses, u)
		t.use = Use{}

		rested := t.charges == 0 && t.tokens >= t.tokensMax()
		if rested && (crowded || now-t.lastUsed >= rememberFor) {
			s.forget(t)
		} else if now-t.swept >= rememberFor/4 {
			s.sweep(now, t)
		}
	}
	slices.SortFunc(uses, func(a, b Use) int { return cmp.Compare(a.Tenant, b.Tenant) })
	return uses
}

// sweep forgets a tenant's idle flows. The debt of each is paid once the tenant has none, or the clock has passed it.
func (s *rates) sweep(now time.Duration, t *tenant) {
	t.swept = now
	for id, f := range t.flows {
		if f.charges == 0 && now-f.lastUsed >= rememberFor && (t.tokens > 0 || f.tag <= t.clock) {
			delete(t.flows, id)
			s.flows--
		}
	}
}

func (s *rates) forget(t *tenant) {
	s.flows -= len(t.flows)
	delete(s.tenants, t.name)
}

func (s *rates) setShares(now time.Duration, shares map[string]float64) {
	for name, share := range shares {
		t := s.tenants[name]
		if t == nil {
			continue
		}
		t.fill(now)
		t.share = share
		t.fill(now) // a smaller share saves up less
		if share == 0 {
			s.forget(t)
		}
	}
}
