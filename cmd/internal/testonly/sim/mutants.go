package sim

import "slices"

// mutants are the rules that a run drops.
type mutants struct {
	// product names mutants of cmd/internal/testonly/mutants. The other switches alter the simulator or the options
	// that it passes.
	product []string

	sharedFsync   bool
	ingestNoFlush bool
	noIndex       bool
	noProbes      bool
	noReplace     bool
	noRelay       bool

	noRegionWindow, noRecoveryDelay bool

	priorityInSharedFsync bool
	// uncheckedMessages lets a mutant's messages pass raftcheck, so that the run shows their consequences.
	uncheckedMessages bool
	// uncheckedEarlyParts does the same for the check of Y1.
	uncheckedEarlyParts bool
	// uncountedCopies leaves snapshots out of the traffic that a store knows of.
	uncountedCopies bool

	countsUnwritten, snapshotKeepsCounts bool

	noWindow, oneFlow, oneLane, splitGivesUp       bool
	noRelease, oneTenantFlow, noWeight, doubleRate bool
}

// Mutant is a rule dropped on purpose, the aim that shows its loss, and the symptoms by which the
// loss counts as noticed: one of these texts is in the violation.
type Mutant struct {
	Name, Rule, Aim string
	Symptoms        []string
	set             func(*mutants) // nil selects the product's mutant of the same name
}

// lostEvent is the symptoms of a watch that skips an event.
var lostEvent = []string{"I7", "healing watch"}

// Mutants are all rules that can be dropped; each must be caught by one of its symptoms.
var Mutants = slices.Concat([]Mutant{
	{"evalearly", "E2", "", []string{"evaluated on another state", "a sequential store"}, nil},
	{"recentstays", "E2", "transfer", []string{"evaluated on another state", "follows version", "a sequential store"}, nil},
	{"forward", "E1", "transfer", []string{"evaluated on another state", "follows version", "a sequential store", "a revision that was never given", "this replica counts"}, nil},
	{"commitfromitem", "O1", "partition", []string{"I6", "I3", "I8", "this replica counts"}, nil},
	{"sealuncommitted", "P4", "forget", []string{"LIVENESS"}, nil},
	{"nosealreload", "O4", "tiny", []string{"LIVENESS"}, nil},
	{"truncapplied", "D6", "crash", []string{"entries are missing"}, nil},
	{"snapnocum", "D1", "snapshot", []string{"this replica counts"}, nil},
	{"delta", "P1", "", []string{"this replica counts", "I1"}, nil},
	{"fromidx", "P2", "", []string{"LIVENESS"}, nil},
	{"noquorum", "S1", "oracle", []string{"I2: read"}, nil},
	{"storemark", "S2", "stream", []string{"I4"}, nil},
	{"lrev", "S1", "stream", []string{"I4"}, nil},
	{"sharedfsync", "A1", "partition", []string{"I8: op", "this replica counts", "LIVENESS", "the log has term"},
		func(m *mutants) { m.sharedFsync = true }},
	{"sealping", "O2", "", []string{"B2", "LIVENESS"}, nil},
	{"ingestnoflush", "D3", "snapshot", []string{"entries are missing", "I3", "hole"},
		func(m *mutants) { m.ingestNoFlush = true }},
	{"nouninit", "B6", "splitmove", []string{"LIVENESS"}, nil},
	{"nofence", "F2", "fence", []string{"F2"}, nil},
	{"earlyack", "I8", "crash", []string{"I8"},
		func(m *mutants) { m.product, m.uncheckedMessages = []string{"earlyack"}, true }},
	{"earlyvote", "D7", "", []string{"D7: MsgVote"}, nil},
	{"wontwice", "D7", "elections", []string{"is won twice"},
		func(m *mutants) { m.product, m.uncheckedMessages = []string{"earlyvote"}, true }},
	{"walpriority", "A1", "one", []string{"I8", "I3", "this replica counts", "LIVENESS", "the log has term"},
		func(m *mutants) { m.priorityInSharedFsync = true }},
	{"earlyread", "A13", "oracle", []string{"I2: read"}, nil},
	{"forgetall", "P4", "stream", []string{"LIVENESS"}, nil},
	{"nolockcheck", "T1", "txns", []string{"serializability", "evaluated on another state"}, nil},
	{"norangelock", "T1", "txns", []string{"serializability"}, nil},
	{"repeatunknown", "E6", "unknown", []string{"E6"}, nil},
	{"roskip", "T2", "txns", []string{"serializability"}, nil},
	{"level", "P2", "txns", []string{"which is not prepared here", "atomicity", "I3: attempt", "T3"}, nil},
	{"decfirst", "P3", "txns", []string{"I1", "serializability", "which is not prepared here", "LIVENESS"}, nil},
	{"norelay", "B14", "cutlinks", []string{"PROGRESS"},
		func(m *mutants) { m.noRelay = true }},
	{"lockunordered", "T5", "locks", []string{"PROGRESS"}, nil},
	{"lockanyage", "T5", "wide", []string{"PROGRESS"}, nil},
	{"lockagedfirst", "T5", "rush", []string{"PROGRESS"}, nil},
	{"snapnoprep", "D1", "snapshot", []string{"which is not prepared here"}, nil},
	{"fencekeepslocks", "F3", "fencedtxns", []string{"F3"},
		func(m *mutants) { m.product = []string{"fencekeepslocks", "nolockfence"} }},
	{"nofencecheck", "F5", "fencedtxns", []string{"F5"}, nil},
	{"nolockfence", "F5", "fencedtxns", []string{"F5"}, nil},
	{"sourcecursor", "W1", "watch", []string{"I7"}, nil},
	{"noreplace", "W2", "cutoff", []string{"W2"},
		func(m *mutants) { m.noReplace = true }},
	{"onenometa", "D1", "onegroup", []string{"was not ordered", "I2: read"}, nil},
	{"onenoquorum", "S1", "onegroup", []string{"I2: read"}, nil},
	{"noreset", "W3", "watch", []string{"I7"}, nil},
	{"dropcursor", "W4", "movewatch", []string{"I7"}, nil},
	{"unownedhistory", "W4", "movewatch", []string{"I7"}, nil},
	{"frontierheader", "W7", "watch", []string{"W7"}, nil},
	{"stayidle", "W9", "watch", []string{"I7", "which is complete through"}, nil},
	{"keepfilter", "W10", "filters", lostEvent, nil},
	{"joinkeepsfilter", "W10", "filters", lostEvent, nil},
	{"readfiltered", "W11", "filters", lostEvent, nil},
	// Random schedules seldom reach servefiltered, so TestFilterRules in watchsvc/remote catches it.
	{"staylazy", "W12", "filters", []string{"W12"}, nil},
	// onlyevents merely delays events, so TestChangeWithoutEventIsReported in watchsvc/remote catches it.
	{"skipchange", "W13", "remotewatch", lostEvent, nil},
	{"skipcommit", "W13", "remotewatch", lostEvent, nil},
	{"beforeack", "W13", "remotewatch", lostEvent, nil},
	{"keepack", "W13", "remotewatch", lostEvent, nil},
	{"staledirectory", "W13", "remotewatch", lostEvent, nil},
	{"firstackonly", "W13", "remotewatch", lostEvent, nil},
	{"unfollow", "W13", "remotewatch", lostEvent, nil},
	{"quietforever", "W13", "remotewatch", lostEvent, nil},
	{"historynorecheck", "X4", "movewatch", []string{"I7"}, nil},
	{"snapfloorlate", "C1", "snapreads", []string{"I4", "I7"}, nil},
	{"localordinals", "R1", "txns", []string{"holds", "I7"}, nil},
	{"noindex", "R2", "watch", []string{"I7"},
		func(m *mutants) { m.noIndex = true }},
	{"removefirst", "C1", "snapreads", []string{"I4", "I7"}, nil},
	{"ignorepins", "C4", "export", []string{"C4"}, nil},
	{"reconcilestale", "Q3", "repair", []string{"lost acknowledged entries", "I8"}, nil},
	{"leaseonespan", "L1", "leases", []string{"L2"}, nil},
	{"leasenolock", "L2", "leases", []string{"L2"}, nil},
	{"leasenoreread", "L2", "leases", []string{"L2"}, nil},
	{"leasetokens", "L3", "leases", []string{"L2"}, nil},
	{"leaseattachfirst", "L3", "leases", []string{"L2"}, nil},
	{"leaseregisterheld", "L4", "locks", []string{"PROGRESS"}, nil},
	{"leasenoextend", "L6", "deposed", []string{"L5"}, nil},
	{"leasenoconfirm", "L6", "deposed", []string{"L5", "L6"}, nil},
	{"leasenohandover", "L8", "leases", []string{"L8"}, nil},
	{"leaseanyterm", "L5", "deposed", []string{"L5"}, nil},
	{"leasenodoubt", "L5", "leaseinherit", []string{"L5"}, nil},
	{"leaserenewending", "L5", "leases", []string{"L5"}, nil},
	{"splitnofence", "E3", "split", []string{"I9", "is not the only one", "evaluated on another state"}, nil},
	{"splitlocks", "I9", "split", []string{"I9"}, nil},
	{"splitleases", "L1", "split", []string{"L2"}, nil},
	{"splitempty", "D4", "splitsnap", []string{"I4", "I7", "entries are missing"},
		func(m *mutants) { m.product = []string{"emptychild"} }},
	{"leaseanygrant", "L7", "leases", []string{"L5"}, nil},
}, memberMutants, convertMutants, mergeMutants, bulkMutants, directMutants, aheadMutants, earlyMutants, recoveryMutants, outageMutants, overloadMutants, healthMutants, countMutants, getMutants)

func mutantByName(name string) (m mutants, ok bool) {
	i := slices.IndexFunc(Mutants, func(x Mutant) bool { return x.Name == name })
	switch {
	case i < 0:
		return m, name == ""
	case Mutants[i].set == nil:
		m.product = []string{name}
	default:
		Mutants[i].set(&m)
	}
	return m, true
}
