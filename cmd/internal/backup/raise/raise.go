// Package raise chooses the revision of a cluster that replaces another and may lack its last writes (U2). A client that
// has seen a later revision than the cluster's own would get neither events nor an error from its watches.
package raise

import (
	"time"

	"braid/mvcc"
)

// Step is more than a cluster writes without any survivor or copy learning of it.
const Step = 1_000_000_000

// tick is the time that one revision stands for, and less than a cluster needs on average to make one. With epoch, it
// keeps revisions below 10^14 until 2056, which Lua's JSON encoders write exactly, and below 2^53 at any date.
const tick = 10 * time.Microsecond

var epoch = time.Date(2025, time.January, 1, 0, 0, 0, 0, time.UTC)

// Above returns where to start, given the highest revision that the old cluster is known to have reached.
//
// An earlier replacement of the same cluster leaves no trace in a backup, so only the time can exceed its revisions. A
// cluster that starts at the clock's revision falls behind the clock, so the next one needs no margin. A margin would
// put it ahead of the clock, and two restores of its backup at the same revision.
func Above(known mvcc.Revision, now time.Time) mvcc.Revision {
	if clock := clockAt(now); clock > known {
		return clock
	}
	// This clock or an earlier one is wrong. It still tells most attempts apart.
	return known + Step + mvcc.Revision(uint64(now.UnixMicro()/tick.Microseconds())%Step)
}

// clockAt returns the revision that a time stands for, or 0 before the epoch.
func clockAt(t time.Time) mvcc.Revision {
	if !t.After(epoch) {
		return 0
	}
	return Step + mvcc.Revision(t.Sub(epoch)/tick)
}

// Overtook reports whether a cluster that was at revision from at some time has since passed the clock of that time. A
// raise does so even if it is far smaller than Step, because the last one was recent.
func Overtook(from, to mvcc.Revision, at time.Time) bool {
	clock := clockAt(at)
	return from < clock && clock <= to
}

// Term returns the lowest Raft term of a restored cluster. That may have the id of the old one, and Patroni rejects a
// response whose term is below one that it has seen with that id. No cluster holds an election every millisecond.
func Term(now time.Time) uint64 { return uint64(max(now.Sub(epoch).Milliseconds(), 0)) }
