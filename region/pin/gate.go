// Package pin keeps MVCC garbage collection on all stores from passing a revision that an export is reading (C4).
//
// A pin exists only in its holder's memory. A store that has learned of a compaction asks every member for its
// oldest pin before it collects. The holder pins before it takes its read point, so either the store sees the pin,
// or the compaction precedes the read point and removes nothing that the export reads.
//
// The same poll reports what a member's current watchers have yet to read, which delays GC for a limited time (W5).
package pin

import (
	"time"

	"braid/internal/raftid"
	"braid/mvcc"
)

// Report is the outcome of polling one member.
type Report struct {
	Store  raftid.StoreID
	Failed bool
	Oldest mvcc.Revision // 0 if it has no pin
	// Watched is the oldest revision that its current watchers may need, or 0.
	Watched mvcc.Revision
}

// watchedMax is how long watchers may delay the collection of a compaction.
const watchedMax = time.Minute

// gate decides how far a store may collect. Time is an input.
type gate struct {
	ttl   time.Duration
	limit mvcc.Revision // never decreases
	// blockers are the members that had a pin or failed to respond in the last poll.
	blockers map[raftid.StoreID]blocker
	// awaited is the oldest compaction that watchers may still delay. Later ones share the next period.
	awaited mvcc.Revision
	since   time.Duration
}

type blocker struct {
	oldest  mvcc.Revision // last reported; 0 if none
	failing bool
	since   time.Duration // of the first failure
}

// advance takes a poll of all members that began after the compaction at floor was known.
//
// A member that fails to respond keeps its last reported pin for ttl. If it reported none, it may have taken one
// since, and blocks collection for ttl. An urgent collection, which a client waits for, ignores that possibility.
func (g *gate) advance(floor mvcc.Revision, reports []Report, urgent bool, now time.Duration) {
	limit, blockers := g.unwatched(floor, reports, now), map[raftid.StoreID]blocker{}
	for _, r := range reports {
		b := blocker{oldest: r.Oldest}
		if r.Failed {
			if b = g.blockers[r.Store]; !b.failing {
				b.failing, b.since = true, now
			}
		}
		switch {
		case b.failing && now-b.since >= g.ttl:
		case b.oldest > 0:
			limit = min(limit, b.oldest)
		case !b.failing:
			continue
		case !urgent:
			limit = min(limit, g.limit)
		}
		blockers[r.Store] = b
	}
	g.limit, g.blockers = max(g.limit, limit), blockers
	if g.limit >= floor {
		g.blockers = nil // polling stops until the next compaction, so they would become stale
	}
}

// unwatched returns how far the watchers allow collection.
func (g *gate) unwatched(floor mvcc.Revision, reports []Report, now time.Duration) mvcc.Revision {
	limit := floor
	for _, r := range reports {
		if r.Watched > 0 {
			limit = min(limit, r.Watched)
		}
	}
	if g.awaited > 0 && now-g.since >= watchedMax {
		limit = max(limit, min(g.awaited, floor))
	}
	if reached := max(limit, g.limit); reached >= g.awaited {
		if g.awaited = 0; reached < floor {
			g.awaited, g.since = floor, now
		}
	}
	return limit
}
