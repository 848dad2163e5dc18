package limit

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"braid/cmd/internal/server/limit/limitpb"
)

// lane is a reason to scan. Each has workers of its own, so that a long scan delays no more important one.
type lane int

const (
	filling lane = iota // a prefix's upper bound has reached the quota, or the end of its allowance
	full                // deletions may have made room
	retry               // one of those, for a prefix whose last scan waited for a missing region
	routine             // all prefixes of a pattern: for the metrics, and for what no counter saw
	notDue
)

// lanes has the workers of each lane, and each one's share of a core. Zero is full speed.
var lanes = [notDue]struct {
	workers int
	share   float64
}{filling: {8, 0}, full: {1, 0.09}, retry: {1, 0}, routine: {1, 0.01}}

const (
	routineRounds = int(time.Minute / interval)
	// Updates look like growth, and so keep a nearly full prefix due. It rests for restFactor times as long as its last
	// scan took, but for at most restMax, which adds to the overshoot.
	restFactor, restMax = 9, 2 * time.Second
	// settleRounds after a prefix was found full, the nodes know of it and the puts that were in flight have ended.
	settleRounds = 2
	// accountsMax bounds the prefixes of one pattern that the planner remembers.
	accountsMax = 1 << 16
)

// progress is the state of the scans of a pattern or a prefix. Times are rounds.
type progress struct {
	running bool
	started int
	partial bool // the last one missed a region
	// These are of the start of the last complete one.
	measured int
	number   int
	revision int64
}

// quota is the planner's state for one limit with a size.
type quota struct {
	progress
	pattern  string
	size     int64
	added    int // the first round in which the nodes had it
	voided   int // scans that began earlier give no bound
	accounts map[string]*account
}

// account is the state for one prefix. Its upper bound is live plus the bytes put since the scan began. A prefix without
// an account has no bound, so forgetting one only costs a scan.
type account struct {
	progress
	live int64
	// put counts bytes for ever. The others are its value when the last complete scan, and the pattern's latest, began.
	put, putMeasured, putRoutine int64
	restUntil                    int
	// fullSince is the round in which it was found full, or zero. base is then the least that it has held since the
	// nodes began to refuse its puts, or zero until that is known. Its allowance counts from there.
	fullSince int
	base      int64
}

// scan is one measurement, with the state at its start. Without an account, it covers all prefixes of the quota.
type scan struct {
	quota         *quota
	account       *account
	prefix        string
	urgency       float64
	round, number int
	put, revision int64
	table         table
}

// planner decides which prefixes to scan, and which are full.
type planner struct {
	quotas   map[string]*quota // by pattern
	table    table
	round    int
	scans    int // that have started
	revision int64
	queues   [notDue][]scan // the most urgent first
}

// setLimits voids the bounds that a new or removed quota affects, and returns the limits with their usage. A quota that
// the planner has just learned of has none, so that the nodes keep and report what an earlier leader told them.
func (p *planner) setLimits(limits []*limitpb.Limit) []*limitpb.Limit {
	old, changed := p.quotas, []string(nil)
	p.quotas, p.table, limits = make(map[string]*quota, len(old)), make(table, len(old)), slices.Clone(limits)
	for i, l := range limits {
		if l.Values.Size == 0 {
			continue
		}
		q := old[l.Pattern]
		if q == nil {
			q, changed = &quota{pattern: l.Pattern, added: p.round + 1, accounts: map[string]*account{}}, append(changed, l.Pattern)
		}
		delete(old, l.Pattern)
		p.quotas[l.Pattern], q.size = q, l.Values.Size
		if p.table.add(&rule{Limit: l}); q.added <= p.round {
			limits[i] = &limitpb.Limit{Pattern: l.Pattern, Values: l.Values, Usage: q.usage()}
		}
	}
	for _, c := range slices.AppendSeq(changed, maps.Keys(old)) {
		for pattern, q := range p.quotas {
			if strings.HasPrefix(pattern, base(c)) || strings.HasPrefix(c, base(pattern)) {
				q.voided = p.round + 1
			}
		}
	}
	return limits
}

func (q *quota) usage() *limitpb.Usage {
	u := &limitpb.Usage{Partial: q.partial || q.measured == 0, Full: map[string]int64{}, Base: map[string]int64{}}
	for prefix, a := range q.accounts {
		if u.Largest = max(u.Largest, a.live); a.live >= q.size {
			name := strconv.Quote(prefix)
			u.Full[name] = a.live
			u.Base[name] = cmp.Or(a.base, a.live)
		}
	}
	return u
}

func (q *quota) account(prefix string) *account {
	if q.accounts[prefix] == nil {
		q.accounts[prefix] = &account{}
	}
	return q.accounts[prefix]
}

// advance begins a round, once the nodes have the limits and have sent their counters. lost says that some are missing.
func (p *planner) advance(revision int64, counters []*limitpb.Counters, lost bool) {
	p.round, p.revision = p.round+1, revision
	lost = lost || slices.ContainsFunc(counters, (*limitpb.Counters).GetMissed)
	for _, q := range p.quotas {
		if lost || len(q.accounts) > accountsMax {
			q.voided = p.round
		}
		if len(q.accounts) > accountsMax {
			if maps.DeleteFunc(q.accounts, func(_ string, a *account) bool { return a.live < q.size }); len(q.accounts) > accountsMax {
				clear(q.accounts)
			}
		}
	}
	for _, c := range counters {
		p.each(c.Put, func(_ *quota, a *account, n int64) { a.put += n })
		p.each(c.Full, func(q *quota, a *account, n int64) {
			if q.measured == 0 && a.measured == 0 { // a scan is newer than what a returning node remembers
				a.live = max(a.live, n)
			}
		})
		p.each(c.Base, func(_ *quota, a *account, n int64) {
			if a.base == 0 { // a change of leader must not renew the allowance
				a.base = n
			}
		})
	}
	p.plan()
}

// each visits the accounts of a node's figures, apart from prefixes that have lost their quota.
func (p *planner) each(figures map[string]int64, visit func(*quota, *account, int64)) {
	for name, n := range figures {
		prefix, _ := strconv.Unquote(name) // an empty prefix matches nothing
		if m := p.table.match([]byte(prefix)).size; m.rule != nil && len(m.prefix) == len(prefix) {
			q := p.quotas[m.Pattern]
			visit(q, q.account(prefix), n)
		}
	}
}

// plan queues the scans that are due. Those of filling prefixes go by their growth, and the others take turns.
func (p *planner) plan() {
	p.queues = [notDue][]scan{}
	for _, q := range p.quotas {
		if !q.running && (q.partial || q.measured < q.voided || q.revision != p.revision && p.round-q.measured >= routineRounds) {
			p.queues[routine] = append(p.queues[routine], scan{quota: q, prefix: base(q.pattern), urgency: -float64(q.started)})
		}
		for prefix, a := range q.accounts {
			a.rebase(p.round, q.size)
			s, l := scan{quota: q, account: a, prefix: prefix, urgency: -float64(a.started)}, p.due(q, a)
			if l == filling {
				s.urgency = float64(a.put-a.putMeasured) / float64(q.size)
			}
			if l != notDue {
				p.queues[l] = append(p.queues[l], s)
			}
		}
	}
	for _, queue := range p.queues {
		slices.SortFunc(queue, func(a, b scan) int {
			return cmp.Or(cmp.Compare(b.urgency, a.urgency), strings.Compare(a.prefix, b.prefix), strings.Compare(a.quota.pattern, b.quota.pattern))
		})
	}
}

func (p *planner) due(q *quota, a *account) lane {
	bounded, added := a.measured >= q.voided, a.put-a.putMeasured
	switch {
	case a.running || p.round < a.restUntil:
		return notDue
	case a.live >= q.size && bounded && a.revision == p.revision && !a.partial:
		return notDue
	case a.live < q.size && (added == 0 || bounded && added < q.size-a.live):
		return notDue
	case a.partial:
		return retry
	case a.live >= q.size && !a.mayEndAllowance(p.round, q.size):
		return full
	}
	return filling
}

// next starts the most urgent scan of a lane. finish must follow.
func (p *planner) next(l lane) (s scan, ok bool) {
	if len(p.queues[l]) == 0 {
		return s, false
	}
	s, p.queues[l] = p.queues[l][0], p.queues[l][1:]
	p.scans++
	s.round, s.number, s.revision, s.table = p.round, p.scans, p.revision, p.table
	if a := s.account; a != nil {
		a.running, a.started, s.put = true, p.round, a.put
		return s, true
	}
	s.quota.running, s.quota.started = true, p.round
	for _, a := range s.quota.accounts {
		a.putRoutine = a.put
	}
	return s, true
}

// finish takes the result of a scan, or nil if it failed.
func (p *planner) finish(s scan, m *measurement) {
	q, a := s.quota, s.account
	if a != nil {
		if a.running = false; m != nil && a.record(s, m.partial) {
			a.update(m.sizes[s.prefix], s.put)
			a.restUntil = p.round + int(min(restFactor*m.unpaced, restMax)/interval)
		}
		return
	}
	if q.running = false; m == nil {
		return
	}
	q.record(s, m.partial)
	for prefix, n := range m.sizes {
		if a := q.account(prefix); m.partial || m.inexact {
			a.raise(s, n)
		} else if a.record(s, false) {
			a.update(n, a.putRoutine)
		}
	}
	// The others are empty, or too small to be listed. Only their own scans can tell that of full ones.
	maps.DeleteFunc(q.accounts, func(prefix string, a *account) bool {
		_, listed := m.sizes[prefix]
		return !listed && !m.partial && !a.running && a.number < s.number && a.live < q.size && a.put == a.putRoutine
	})
}

// record notes a scan, unless a later one has finished first.
func (g *progress) record(s scan, partial bool) bool {
	if s.number < g.number {
		return false
	}
	if g.partial = partial; !partial {
		g.measured, g.number, g.revision = s.round, s.number, s.revision
	}
	return true
}

// update takes the size from the scan that was last recorded. Only a complete one shows that a prefix has shrunk (Z6).
func (a *account) update(live, put int64) {
	if a.partial {
		a.live = max(a.live, live)
	} else {
		a.live, a.putMeasured = live, put
	}
}

// raise takes a lower bound.
func (a *account) raise(s scan, live int64) {
	if s.number > a.number {
		a.live = max(a.live, live)
	}
}

// rebase keeps fullSince and base current.
func (a *account) rebase(round int, size int64) {
	switch {
	case a.live < size:
		a.fullSince, a.base = 0, 0
	case a.fullSince == 0:
		a.fullSince = round
	case a.base > 0:
		a.base = min(a.base, a.live)
	case a.measured >= a.fullSince+settleRounds || a.partial:
		a.base = a.live
	}
}

// mayEndAllowance reports whether a full prefix needs a scan at once, to find its base or to see if it has used up its
// allowance.
func (a *account) mayEndAllowance(round int, size int64) bool {
	added := a.put - a.putMeasured
	if a.base == 0 {
		return added > 0 && round >= a.fullSince+settleRounds
	}
	left := allowanceOf(size) - (a.live - a.base)
	return left > 0 && added >= left
}
