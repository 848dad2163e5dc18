package sim

import (
	"fmt"
	"strings"
)

// Stats counts what a run did; it is also how one sees that a schedule does its work.
type Stats struct {
	Steps, Turns, Delivered, Lost, Duplicated                            int
	Crashes, Restarts, Partitions, Stops, Stalls, Elections              int
	LogStalls, Pauses, LongDelays, TimedCrashes                          int
	PDElections, Snapshots, Installs, PDInstalls                         int
	Uninitialised, Flushes, Holes, Detached                              int
	Ops, Acked, Unknown, Refused, Shed, Void, Deferred                   int
	Reads, Served, Serializable, Compacted, StoredCounts                 int
	Cuts, Items, Fences, Compactions, GCs, Removed                       int
	Routed, Ranges, ReadBatches, Timeouts, Vanished                      int
	SharedGets, LargeBatches                                             int
	Txns, Commits, Aborts, Sweeps                                        int
	Direct, DirectCommits, DirectLeased, DirectEnds, DirectRegistrations int
	Watches, WatchEvents, WatchMoves, Histories                          int
	Progress, ProgressAsked, WatchesCompacted                            int
	Revisions                                                            int
	Grants, Renewals, Revokes, Expiries                                  int
	Registrations, LeaseEnds, SpreadEnds, EndsTogether, Looks            int
	Confirms, Regrants                                                   int
	PolicyMoves, PolicyMerges, Repairs                                   int
	Freezes, Merges, Splits, PolicySplits, PolicyTransfers               int
	Joins, Promotions, Removals, Drains, Moves, LostDisks                int
	PeerChanges, Destroyed, ShrunkToOne, Conversions, Resizes            int
	EarlyKept, EarlyDropped, EarlyDecisions, StepDowns, Yields           int
	Disasters, Recoveries, Losses, LossesRefused                         int
	StopsAllowed, StopsRefused                                           int
	TransfersRefused, Dropped, PinnedPages                               int
	// UnservedTicks sums, over the regions of a health scenario, the ticks in which a put was overdue.
	UnservedTicks int
	// Slowest is how many steps anything took that had nothing to wait for but others (see progress),
	// or how many milliseconds an overload took to spread.
	Slowest int
}

func (s *Stats) fields() []*int {
	return []*int{
		&s.Steps, &s.Turns, &s.Delivered, &s.Lost, &s.Duplicated,
		&s.Crashes, &s.Restarts, &s.Partitions, &s.Stops, &s.Stalls, &s.Elections, &s.PDElections,
		&s.LogStalls, &s.Pauses, &s.LongDelays, &s.TimedCrashes,
		&s.Snapshots, &s.Installs, &s.PDInstalls, &s.Uninitialised, &s.Flushes, &s.Holes, &s.Detached,
		&s.Ops, &s.Acked, &s.Unknown, &s.Refused, &s.Shed, &s.Void, &s.Deferred,
		&s.Reads, &s.Served, &s.Serializable, &s.Compacted, &s.StoredCounts,
		&s.Cuts, &s.Items, &s.Fences, &s.Compactions, &s.GCs, &s.Removed, &s.Txns, &s.Commits, &s.Aborts, &s.Sweeps, &s.Revisions,
		&s.Routed, &s.Ranges, &s.ReadBatches, &s.Timeouts, &s.Vanished, &s.SharedGets, &s.LargeBatches,
		&s.Direct, &s.DirectCommits, &s.DirectLeased, &s.DirectEnds, &s.DirectRegistrations,
		&s.Watches, &s.WatchEvents, &s.WatchMoves, &s.Histories, &s.WatchesCompacted, &s.ProgressAsked, &s.Progress,
		&s.Grants, &s.Renewals, &s.Revokes, &s.Expiries, &s.Registrations, &s.LeaseEnds, &s.SpreadEnds, &s.EndsTogether, &s.Looks, &s.Confirms, &s.Regrants,
		&s.Freezes, &s.Merges, &s.Splits, &s.PolicySplits, &s.PolicyTransfers, &s.PolicyMoves, &s.PolicyMerges, &s.Repairs,
		&s.Joins, &s.Promotions, &s.Removals, &s.Drains, &s.Moves, &s.LostDisks, &s.PeerChanges, &s.Destroyed, &s.ShrunkToOne, &s.Conversions, &s.Resizes,
		&s.TransfersRefused, &s.Dropped, &s.PinnedPages,
		&s.EarlyKept, &s.EarlyDropped, &s.EarlyDecisions, &s.StepDowns, &s.Yields, &s.UnservedTicks, &s.StopsAllowed, &s.StopsRefused,
		&s.Disasters, &s.Recoveries, &s.Losses, &s.LossesRefused,
	}
}

// statNames go with fields; a bar begins a new group.
var statNames = strings.Fields(`steps turns delivered lost duplicated
	| crashes restarts partitions stopped-clocks stalls elections pd-elections
	| log-stalls pauses long-delays timed-crashes
	| snapshots installs pd-installs uninitialised flushes holes detached
	| ops acked unknown refused shed void deferred
	| reads served serializable compacted stored-counts
	| cuts items fences compactions collections removed txns commits aborts sweeps revisions
	| routed ranges read-batches timeouts vanished shared-gets large-batches
	| direct direct-commits direct-leased direct-ends direct-registrations
	| watches events moves histories compacted progress-asked progress
	| grants renewals revokes expiries registrations ends spread-ends ends-together looks confirms granted-anew
	| freezes merges splits policy-splits policy-transfers policy-moves policy-merges repairs
	| joins promotions removals drains replica-moves lost-disks peer-changes destroyed shrunk-to-one conversions resizes
	| transfers-refused dropped-replicas pinned-pages
	| early-kept early-dropped early-decisions | step-downs yields unserved-ticks
	| disasters recoveries losses losses-refused`)

// Add adds up.
func (s *Stats) Add(o Stats) {
	from := o.fields()
	for i, p := range s.fields() {
		*p += *from[i]
	}
	s.Slowest = max(s.Slowest, o.Slowest)
}

// String prints the counts in one line.
func (s Stats) String() string {
	var b strings.Builder
	f := s.fields()
	for _, name := range statNames {
		if name == "|" {
			b.WriteString("| ")
			continue
		}
		fmt.Fprintf(&b, "%s %d ", name, *f[0])
		f = f[1:]
	}
	fmt.Fprintf(&b, "slowest %d", s.Slowest)
	return b.String()
}
