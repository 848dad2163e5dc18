package host

import (
	"slices"
	"time"

	"go.uber.org/zap"

	"braid/internal/backoff"
	"braid/region"
)

// A child's first leader is on the store of its parent's leader. The other stores may not have applied the split
// yet, so the campaign is repeated with exponential backoff. That stays far below an election timeout, or a store that
// applied the split late, because it is overloaded, would become the leader.
const (
	campaignBackoff, campaignBackoffMax = 10 * time.Millisecond, 160 * time.Millisecond
	campaignTimeout                     = 5 * time.Second
)

// child is a replica that a split, merge or recovery created and whose group does not run yet.
type child struct {
	*Replica
	campaign bool
	// recovered is set until StartChildren has seen it and has set notBefore.
	recovered bool
	notBefore time.Duration
}

// elections tracks the children that this store campaigns for.
type elections struct {
	leaderless  []*Replica
	began, next time.Duration
	pauses      backoff.Series
}

// onSplit creates the child's replica. The parent's owner calls it before the parent's narrower span is visible.
func (r *Replica) onSplit(pos *region.Position) {
	h := r.host
	if f := r.observer.Split; f != nil {
		f(pos)
	}
	if x := h.obsolete(&pos.Descriptor); x != nil {
		x.previous = r
		h.mu.Lock()
		defer h.mu.Unlock()
		r.span.End = x.span.Start
		h.discardLocked(x)
		return
	}
	c, err := h.newReplica(*pos, true, r)
	if err != nil {
		h.cfg.Replica.Fatal(err)
		return
	}
	region.InheritSplit(c.Replica, r.Replica)
	if err := c.inheritGC(r); err != nil {
		h.cfg.Logger.Warn("failed to inherit MVCC GC progress; the new region is collected from the start", regionField(c.id), zap.Error(err))
	}
	campaign := r.Leading()
	h.mu.Lock()
	r.span.End = c.span.Start
	h.insertLocked(c)
	h.mu.children = append(h.mu.children, child{Replica: c, campaign: campaign})
	h.mu.Unlock()
	h.cfg.Wake(TaskStartChildren)
}

// takeChildren returns the children that are due, and how long the next of the others has to wait.
func (h *Host) takeChildren(now time.Duration) (due []child, wait time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := h.mu.children
	h.mu.children = nil
	for _, c := range all {
		if c.recovered {
			c.recovered, c.notBefore = false, now+h.cfg.RecoveryDelay
		}
		if c.notBefore <= now {
			due = append(due, c)
			continue
		}
		if h.mu.children = append(h.mu.children, c); wait == 0 {
			wait = c.notBefore - now
		}
	}
	return due, wait
}

// StartChildren starts the groups of replicas that splits, merges and recoveries created, and campaigns for them. now is
// monotonic from any origin. If retry is positive, it should be called again after that time.
func (h *Host) StartChildren(now time.Duration) (retry time.Duration, err error) {
	h.lifecycle.Lock()
	defer h.lifecycle.Unlock()
	children, wait := h.takeChildren(now)
	e := &h.lifecycle.elections
	for _, c := range children {
		if h.tombstoned(c.id, c.self) { // its log was an orphan, and was deleted while the split was replayed
			if err := h.remove(c.Replica); err != nil {
				return 0, err
			}
			continue
		}
		d := c.Descriptor()
		if err := h.run(c.Replica); err != nil {
			return 0, err
		}
		if d.Origin.Index != 0 {
			h.cfg.Logger.Info("split region", regionField(d.Origin.Region), zap.Uint64("new-region", uint64(d.ID)), zap.Stringer("new-range", d.Span))
		}
		if c.campaign {
			e.leaderless = append(e.leaderless, c.Replica)
		}
		e.began, e.next, e.pauses = now, now, backoff.New(campaignBackoff, campaignBackoffMax)
		h.cfg.Wake(TaskReconcile) // the directory may have removed the child already
	}
	e.leaderless = slices.DeleteFunc(e.leaderless, func(r *Replica) bool {
		leader, local := r.Leader()
		return !r.running || leader != 0 || local || now-e.began > campaignTimeout
	})
	if len(e.leaderless) == 0 {
		return wait, nil
	}
	if now >= e.next {
		for _, r := range e.leaderless {
			if err := h.cfg.Groups.Campaign(r.id); err != nil {
				h.cfg.Logger.Warn("failed to campaign", regionField(r.id), zap.Error(err))
			}
		}
		e.next = now + e.pauses.Next()
	}
	if wait > 0 {
		return min(wait, e.next-now), nil
	}
	return e.next - now, nil
}
