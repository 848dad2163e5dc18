package budget

import (
	"cmp"
	"slices"
	"time"
)

const (
	// A client that has memory gets more only while half of the pool, and so many times what it has, is free.
	shareFactor = 4
	// A claim leaves so many times its size free, up to Limits.Shared.
	marginFactor, slowMarginFactor = 2, 8
	// slowMemory is how long a client counts as slow after its last slow hold.
	slowMemory = 5 * time.Second
	// headStart is about how long it takes to find out that a client is late.
	headStart = time.Second
)

// Client is one receiver's or sender's part of one Pool. The zero value is ready.
type Client struct {
	// Guarded by Pool.mu.
	growing, sealed int64
	backlog         int64 // sum of the holds' weights
	proven          int64 // its largest hold that was delivered in time, halved for each pause since
	slow            bool
	slowAt, arrived time.Time
	halvedAt        time.Time
	waiters         []*waiter // those that hold memory first
	places          int
}

func (p *Pool) client(c *Client) *Client {
	if c == nil {
		return &p.common
	}
	return c
}

// withinShareLocked reports whether an account's client may have more. A client that has nothing always may. An
// account that holds memory does not wait for other accounts, which might be waiting for it.
func (p *Pool) withinShareLocked(a *Account) bool {
	c := p.client(a.Client)
	has := c.sealed
	if a.charged == 0 {
		if c.backlog >= p.limits.Shared && has > 0 { // it receives more slowly than responses are built
			return false
		}
		if a.flow == 0 {
			has += c.growing
		} else { // a list that waits for memory must not keep its client's other reads out
			has += max(c.growing-p.limits.Shared/4, 0)
		}
	}
	return has == 0 || a == p.priority || c == &p.common || p.growing+p.sealed+shareFactor*has <= p.capacity()/2
}

// marginLocked is what a claim must leave free. However many slow clients there are, a smaller message then fits, and
// so does an equal one of a client that keeps up.
func (p *Pool) marginLocked(c claim) int64 {
	switch client := c.account.Client; {
	case client == nil:
		return 0
	case client.slow && c.account.charged == 0:
		return min(slowMarginFactor*c.bytes, p.limits.Shared, p.capacity()/3) // a crowd leaves no more
	}
	return min(marginFactor*c.bytes, p.limits.Shared)
}

// prompt reports whether the claim's client has kept up with a message of at least a quarter of the size. It needs Pool.mu.
func (c claim) prompt() bool { return c.account.Client == nil || c.bytes <= 4*c.account.Client.proven }

// reserveLocked is the margin among holds. It is wider for a client that is not known to keep up, so that a crowd of
// slow ones leaves a third of the pool. Short lists are exempt, and so is a growing account that could not start over.
func (p *Pool) reserveLocked(c claim) int64 {
	a, factor := c.account, int64(slowMarginFactor)
	if c.prompt() || a.charged > 0 && !a.building || a.flow != 0 && c.bytes <= p.limits.Shared/4 {
		factor = 0
	} else if a.Client.slow {
		factor *= 2
	}
	return max(p.marginLocked(c), min(factor*c.bytes, p.capacity()/3))
}

// blockedLocked reports whether a waiter has to wait for slow clients. Other accounts end by themselves, unless they
// wait for the priority, or are waiting already: they may need this one's turn or memory.
func (p *Pool) blockedLocked(w *waiter) bool {
	used := p.slow + w.bytes
	switch {
	case w.account == p.priority:
		used += p.growing - w.held
	case w.grower:
		used += p.parked - w.held
	}
	return used+min(p.reserveLocked(w.claim), p.slow) > p.capacity()
}

func (p *Pool) exceededLocked(c *Client) bool {
	return len(c.waiters) > 0 && !p.withinShareLocked(c.waiters[len(c.waiters)-1].account)
}

// Exceeded reports whether a client has used up its share and waits for more.
func (p *Pool) Exceeded(c *Client) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.exceededLocked(p.client(c))
}

// MarkSlow says that the hold is waiting for its client, so that nobody should queue for its memory. It is late if the
// client is on a slow link, and not merely receiving much. MarkSlow returns the hold's size.
func (h *Hold) MarkSlow(late bool) int64 {
	p := h.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if h.client == &p.common || h.bytes == 0 {
		return 0
	}
	if late {
		// One pause makes several holds late, and must not make it one of the crowd.
		if c := h.client; !h.late && time.Since(c.halvedAt) >= headStart {
			c.proven, c.halvedAt = c.proven/2, time.Now()
		}
		h.late, p.lateAt = true, time.Now()
	}
	if h.client.slow, h.client.slowAt = true, time.Now(); !h.slow {
		h.slow, p.slow = true, p.slow+h.bytes
		p.wakeLocked()
	}
	return h.bytes
}

// Delivered says that the hold's message has reached its receiver, which shows whether the client keeps up. A release
// does not: it may be of a reservation, or of a copy of a message that is still queued.
func (h *Hold) Delivered() {
	h.pool.mu.Lock()
	defer h.pool.mu.Unlock()
	if c := h.client; h.bytes > 0 && !h.late { // a reservation may be far larger than its message, and the next one is as large
		c.proven = max(c.proven, h.bytes, h.admitted)
	}
}

// Detach takes the hold out of its client's share, because its end no longer depends on the client.
func (h *Hold) Detach() {
	p := h.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	bytes := h.bytes
	h.setLocked(0)
	h.client, h.slow = &p.common, false
	h.setLocked(bytes)
	p.wakeLocked()
}

// enqueueLocked adds a waiter. A prompt one overtakes newcomers, which may turn out to be slow. If the queue is then too
// long, the client with the most waiters loses its newest.
func (p *Pool) enqueueLocked(w *waiter) {
	c := p.client(w.account.Client)
	if len(c.waiters) == 0 {
		at := len(p.queue)
		for at > 0 && w.prompt() && !p.queue[at-1].waiters[0].prompt() && time.Since(p.queue[at-1].arrived) < headStart {
			at--
		}
		p.queue, c.arrived = slices.Insert(p.queue, at, c), time.Now()
	}
	at := len(c.waiters)
	if w.grower {
		for at > 0 && !c.waiters[at-1].grower {
			at--
		}
	}
	c.waiters, w.account.waiter = slices.Insert(c.waiters, at, w), w
	p.countLocked(w, 1)
	for !w.grower && w.account.waiter != nil && p.limits.Waiters > 0 && p.places > p.limits.Waiters && p.waiting > 1 {
		longest := c
		for _, o := range p.queue {
			if p.losesPlaceLocked(o, longest) {
				longest = o
			}
		}
		p.dequeueLocked(longest.waiters[len(longest.waiters)-1])
	}
}

// losesPlaceLocked reports whether a client's newest waiter should be refused instead of another client's. One that holds
// memory wins a tie, since it has done work, and is refused only if it is a read without other effects.
func (p *Pool) losesPlaceLocked(c, other *Client) bool {
	newest := c.waiters[len(c.waiters)-1]
	if !newest.grower {
		return c.places >= other.places
	}
	return c.places > other.places && newest.account.building && newest.account != p.priority
}

// dequeueLocked ends a wait.
func (p *Pool) dequeueLocked(w *waiter) {
	c := p.client(w.account.Client)
	if c.waiters = remove(c.waiters, w); len(c.waiters) == 0 {
		c.waiters, p.queue = nil, remove(p.queue, c)
	}
	p.countLocked(w, -1)
	w.account.waiter = nil
	close(w.done)
}

func remove[T comparable](list []T, v T) []T {
	at := slices.Index(list, v)
	return slices.Delete(list, at, at+1)
}

func (p *Pool) countLocked(w *waiter, sign int) {
	p.waiting += sign
	p.places += sign * w.places
	p.client(w.account.Client).places += sign * w.places
	if w.grower {
		p.growers += sign
		p.parked += int64(sign) * w.held
	}
}

// rank is highest for a client that is prompt, and then for the newest. The client must have a waiter.
func (c *Client) rank() int64 {
	if c.waiters[0].prompt() {
		return 1<<63 - 1
	}
	return c.arrived.UnixNano()
}

// wakeLocked serves the priority, and then the clients in turn, unless most waiters are likely to be late.
func (p *Pool) wakeLocked() {
	if p.slow >= p.capacity()/8 && time.Since(p.lateAt) < slowMemory {
		slices.SortStableFunc(p.queue, func(a, b *Client) int { return cmp.Compare(b.rank(), a.rank()) })
	}
	p.drain = false
	if a := p.priority; a != nil && a.waiter != nil {
		p.serveLocked(a.waiter)
	}
	for i := 0; i < len(p.queue) && (!p.drain || p.growers > 0); {
		if c := p.queue[i]; !p.serveClientLocked(c) {
			i++
		} else if len(c.waiters) > 0 {
			p.queue = append(slices.Delete(p.queue, i, i+1), c)
		}
	}
}

// serveClientLocked grants the first of a client's claims that can be granted.
func (p *Pool) serveClientLocked(c *Client) bool {
	for _, w := range c.waiters {
		if !w.grower && (p.drain || !p.withinShareLocked(w.account)) {
			if p.drain || w.account.flow != 0 || p.turns == nil {
				break // the same holds for the rest
			}
			continue // a list has a larger share
		}
		if p.serveLocked(w) {
			return true
		}
	}
	return false
}

// serveLocked grants a waiter's claim if it can. Others overtake a waiter, unless it needs only memory that will
// soon be free: a stream of small messages must not keep a large one out.
func (p *Pool) serveLocked(w *waiter) bool {
	if w.grower && w.account.building && p.blockedLocked(w) {
		w.dropped, w.account.wanted = true, w.bytes
		p.dequeueLocked(w)
		return true
	}
	if !p.mayTurnLocked(w.claim) || !p.withinShareLocked(w.account) {
		return false
	}
	if p.grantLocked(w.claim, true) {
		p.dequeueLocked(w)
		return true
	}
	if !p.client(w.account.Client).slow && !p.fitsLocked(w.claim, p.sealed) && p.fitsLocked(w.claim, p.slow) {
		p.drain = true
	}
	return false
}
