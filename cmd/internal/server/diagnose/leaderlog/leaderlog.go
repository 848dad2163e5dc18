// Package leaderlog logs leadership changes at a bounded rate. A failed node moves thousands of regions at once,
// so changes are collected and, if there are many, summarized.
package leaderlog

import (
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

const (
	// interval is the least time between two reports of regions.
	interval = time.Second
	// linesMax is how many regions a report lists one by one.
	linesMax = 8
)

// Log collects the changes that one node sees. Tick and Flush belong to one goroutine.
type Log struct {
	log  *zap.Logger
	name func(raftid.StoreID) string
	pd   group
	next time.Duration // of the next report

	mu      sync.Mutex
	pending map[pdpb.RegionID]change
}

// New returns a log that calls members by name.
func New(log *zap.Logger, name func(raftid.StoreID) string) *Log {
	return &Log{log: log, name: name}
}

type change struct {
	from, to  raftid.StoreID // 0: none
	term      uint64
	span      mvcc.Span
	elections int
}

// group is the last known leader of a Raft group.
type group struct {
	leader raftid.StoreID
	term   uint64
	lost   bool
}

// observe ignores repetitions, and the terms of failed elections.
func (g *group) observe(leader raftid.StoreID, term uint64) (c change, changed bool) {
	c = change{from: g.leader, to: leader, term: term}
	if leader == 0 {
		changed, g.lost = g.leader != 0 && !g.lost, true
		return c, changed
	}
	if term != g.term {
		c.elections = 1
	}
	now := group{leader: leader, term: term}
	changed, *g = *g != now, now
	return c, changed
}

// Region returns the observer for one replica. It does no I/O, so a Raft worker may call it.
func (l *Log) Region() func(d *pdpb.Descriptor, leader raftid.StoreID, term uint64) {
	var g group
	return func(d *pdpb.Descriptor, leader raftid.StoreID, term uint64) {
		c, changed := g.observe(leader, term)
		if !changed {
			return
		}
		c.span = d.Span
		l.mu.Lock()
		defer l.mu.Unlock()
		if earlier, ok := l.pending[d.ID]; ok {
			c.from, c.elections = earlier.from, earlier.elections+c.elections
		}
		if l.pending == nil {
			l.pending = map[pdpb.RegionID]change{}
		}
		l.pending[d.ID] = c
	}
}

// Tick logs a change of PD's leader at once, and those of regions if a report is due.
func (l *Log) Tick(now time.Duration, pdLeader raftid.StoreID, pdTerm uint64) {
	if c, changed := l.pd.observe(pdLeader, pdTerm); changed {
		l.logChange("PD", c)
	}
	if now >= l.next && l.Flush() {
		l.next = now + interval
	}
}

// Flush logs the collected changes of regions, and reports whether there were any.
func (l *Log) Flush() bool {
	l.mu.Lock()
	changes := l.pending
	l.pending = nil
	l.mu.Unlock()
	ids := slices.Sorted(maps.Keys(changes))
	if len(ids) <= linesMax {
		for _, id := range ids {
			c := changes[id]
			l.logChange("region", c, zap.Uint64("region", uint64(id)), zap.Stringer("range", c.span), zap.Int("elections", c.elections))
		}
		return len(ids) > 0
	}
	from, to := map[string]int{}, map[string]int{}
	for _, c := range changes {
		from[l.nameOf(c.from)]++
		to[l.nameOf(c.to)]++
	}
	l.log.Info("leader changed in many regions", zap.Int("regions", len(ids)), zap.Reflect("previous-leaders", from),
		zap.Reflect("leaders", to), zap.Reflect("first-regions", ids[:linesMax]))
	return true
}

func (l *Log) logChange(group string, c change, fields ...zap.Field) {
	fields = append(fields, zap.Uint64("term", c.term), zap.String("previous-leader", l.nameOf(c.from)))
	if c.to == 0 {
		l.log.Info(group+" leader lost", fields...)
		return
	}
	l.log.Info(group+" leader changed", append(fields, zap.String("leader", l.nameOf(c.to)))...)
}

func (l *Log) nameOf(id raftid.StoreID) string {
	if id == 0 {
		return "none"
	}
	return l.name(id)
}
