package sim

import (
	"fmt"
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// attempt is what a router's calls have shown of an attempt over several regions.
type attempt struct {
	id            pdpb.AttemptID
	req           *request
	fence, permit pdpb.Fence // acknowledged, and given to its request, when it began
	grants        []grant
	participants  []pdpb.RegionID // nil until it prepares
	direct        bool
	counting      time.Duration // since when; see long.go
}

// grant is a lock that an attempt got.
type grant struct {
	region pdpb.RegionID
	store  raftid.StoreID
	fence  pdpb.Fence // the newest in any cut by then
}

// decided is how an attempt ended, as the cuts say.
type decided struct {
	d           pdpb.Decision
	cut         pdpb.Cut
	index, term uint64
	took        bool // a revision
}

// partKey names a region's part in an attempt.
type partKey struct {
	attempt pdpb.AttemptID
	region  pdpb.RegionID
}

// txnState is what the checker knows of transactions over several regions.
type txnState struct {
	attempts map[pdpb.AttemptID]*attempt
	decided  map[pdpb.AttemptID]decided
	prepared map[partKey]*appliedEntry
	ended    map[partKey]pdpb.Decision
	effects  map[mvcc.Revision]map[int64]regionpb.Effect // by ordinal
}

func newTxnState() txnState {
	return txnState{attempts: map[pdpb.AttemptID]*attempt{}, decided: map[pdpb.AttemptID]decided{}, prepared: map[partKey]*appliedEntry{},
		ended: map[partKey]pdpb.Decision{}, effects: map[mvcc.Revision]map[int64]regionpb.Effect{}}
}

// newAttempt returns an id that nobody has.
func (c *checker) newAttempt(r *request) pdpb.AttemptID {
	a := &attempt{id: firstAttempt + pdpb.AttemptID(len(c.txns.attempts)), req: r, fence: c.ackFence, permit: pdpb.AnyFence}
	if r.op != nil {
		a.permit = r.op.permit
	}
	c.txns.attempts[a.id], r.attempts = a, append(r.attempts, a)
	c.w.stats.Txns++
	return a.id
}

// commits returns the attempts of a request that cuts have committed. r may be nil.
func (c *checker) commits(r *request) (list []*attempt) {
	if r == nil {
		return nil
	}
	for _, a := range r.attempts {
		if c.txns.decided[a.id].d.Commit {
			list = append(list, a)
		}
	}
	return list
}

// answerCommit takes the response to an op that has written by an attempt.
func (c *checker) answerCommit(o *op, rev mvcc.Revision) {
	c.w.stats.Commits++
	c.w.event("op %d committed at %d", o.id, rev)
	commits := c.commits(o.routed)
	i := slices.IndexFunc(commits, func(a *attempt) bool { return c.txns.decided[a.id].d.Rev == rev })
	if i < 0 {
		c.w.fail("T3: %v is told that it is committed at %d, and no cut says so", o.routed, rev)
		return
	}
	if rev <= o.sentRev {
		c.w.fail("I2: op %d wrote revision %d, and %d was acknowledged before it was sent", o.id, rev, o.sentRev)
	}
	a := commits[i]
	d := c.txns.decided[a.id]
	c.durableTxn(a, d)
	c.maxAcked, c.maxCut = max(c.maxAcked, rev), max(c.maxCut, d.cut)
	for _, f := range c.effects[rev] {
		k := keyIndex(f.Key)
		c.lastRev[k] = max(c.lastRev[k], rev)
	}
	if a.direct {
		if c.w.stats.DirectCommits++; o.lease != nil {
			c.w.stats.DirectLeased++
		}
	}
}

// durableTxn checks I8 for every participant, and F2.
func (c *checker) durableTxn(t *attempt, d decided) {
	for _, id := range t.participants {
		a := c.txns.prepared[partKey{t.id, id}]
		if a == nil {
			continue // nobody applied it yet; the cut says that it is committed
		}
		if a.fence < t.fence {
			c.w.fail("F2: attempt %d was sent after fence %d was acknowledged and prepared under %d", t.id, t.fence, a.fence)
		}
		if !c.w.onQuorum(id, a.index, a.term) {
			c.w.fail("I8: attempt %d is acknowledged, its prepare %d/%d of region %d is not durable on a quorum", t.id, a.index, a.term, id)
		}
	}
	if !c.w.onQuorum(c.w.groupOfCut(d.cut), d.index, d.term) {
		c.w.fail("I8: attempt %d is acknowledged, its cut %d is not durable on a quorum", t.id, d.cut)
	}
}

// cutDecided is told the decisions of each cut once; it returns the revisions they took.
func (c *checker) cutDecided(cut pdpb.Cut, index, term uint64, list []pdpb.Decision, before mvcc.Revision) (given mvcc.Revision) {
	for _, d := range list {
		if old, ok := c.txns.decided[d.Attempt]; ok && old.d != d {
			c.w.fail("I3: attempt %d was decided as %v, and in cut %d as %v", d.Attempt, old.d, cut, d)
		}
		c.txns.decided[d.Attempt] = decided{d, cut, index, term, d.Commit && d.Rev != before+given}
		if !d.Commit {
			c.w.stats.Aborts++
			continue
		}
		if d.Rev == before+given {
			continue // it only changes records, and takes no revision
		}
		if given++; d.Rev != before+given {
			c.w.fail("I1: attempt %d has revision %d, the revisions before it end at %d", d.Attempt, d.Rev, before+given-1)
		}
	}
	return given
}

// partDecided is told each decision by each replica.
func (c *checker) partDecided(s *store, id pdpb.RegionID, it *pdpb.Item, p *regionpb.Prepared, d pdpb.Decision) {
	k := partKey{d.Attempt, id}
	if _, ok := c.txns.decided[d.Attempt]; !ok && !d.Commit {
		// Prepared after pd had forgotten so old attempts: aborted without a decision of its own (A4).
		// The item is of a cut, and nobody may find it committed.
		c.txns.decided[d.Attempt] = decided{d: d, cut: it.Cut}
	}
	if known, ok := c.txns.decided[d.Attempt]; !ok || known.d != d {
		c.w.fail("T3: store %d region %d applied %v in item %d, cuts say %v", s.i, id, d, it.N, known.d)
		return
	}
	if old, ok := c.txns.ended[k]; ok {
		if old != d {
			c.w.fail("I6: store %d region %d applied %v, others %v", s.i, id, d, old)
		}
		return
	}
	c.txns.ended[k] = d
	if !d.Commit {
		return
	}
	c.owned(id, it.Cut, p.Effects)
	took := c.txns.decided[d.Attempt].took
	c.leaseRecorded(p.Records, d.Rev, took)
	if !took {
		if len(p.Effects) > 0 {
			c.w.fail("I1: attempt %d has effects and took no revision", d.Attempt)
		}
		return
	}
	fx := c.txns.effects[d.Rev]
	if fx == nil {
		fx = map[int64]regionpb.Effect{}
		c.txns.effects[d.Rev] = fx
	}
	for i, f := range cloneEffects(p.Effects) {
		if _, ok := fx[p.Subs[i]]; ok {
			c.w.fail("R1: two events of revision %d are number %d", d.Rev, p.Subs[i])
		}
		fx[p.Subs[i]] = f
	}
	c.writes[d.Rev] = &appliedEntry{cut: it.Cut}
	c.effects[d.Rev] = nil
	for sub := range int64(ordinalsMax) {
		if f, ok := fx[sub]; ok {
			c.effects[d.Rev] = append(c.effects[d.Rev], f)
		}
	}
}

// ordinalsMax bounds the ordinals of a transaction here: the end of a lease may delete every key.
const ordinalsMax = 8 * keysPerRegion

// checkTxns requires of every committed attempt that all participants applied it, under the fence of their locks.
// checkOps holds its reads and effects against the history.
func (c *checker) checkTxns() error {
	for i := range pdpb.AttemptID(len(c.txns.attempts)) {
		t := c.txns.attempts[firstAttempt+i]
		d := c.txns.decided[t.id].d
		if !d.Commit {
			continue
		}
		if len(t.participants) == 0 {
			return fmt.Errorf("T3: attempt %d is committed at %d, and has sent no prepare", t.id, d.Rev)
		}
		for _, id := range t.participants {
			if !c.txns.ended[partKey{t.id, id}].Commit && !c.lostWrites(id) {
				return fmt.Errorf("atomicity: attempt %d is committed at %d, and region %d did not hear it", t.id, d.Rev, id)
			}
			a := c.txns.prepared[partKey{t.id, id}]
			if a == nil {
				continue
			}
			// A leader that knows a fence has dropped the locks that it granted before it was raised.
			if j := slices.IndexFunc(t.grants, func(g grant) bool { return g.region == id && a.fence > g.fence }); j >= 0 {
				return fmt.Errorf("F3: attempt %d was locked under fence %d at most, and region %d prepared it under fence %d", t.id, t.grants[j].fence, id, a.fence)
			}
			if a.fence > t.permit {
				return fmt.Errorf("F5: attempt %d was permitted under fence %d, and region %d prepared it under fence %d", t.id, t.permit, id, a.fence)
			}
		}
	}
	return nil
}
