package sim

import (
	"slices"

	"braid/cmd/internal/server/diagnose/stopcheck"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/recovery"
	"braid/raftstore"
	"braid/region"
	"braid/region/host"
	"braid/router"
	"braid/watchsvc"
	"braid/watchsvc/remote"
)

// mutants are the rules that a run drops, by layer.
type mutants struct {
	raft          raftstore.Mutants
	region        region.Mutants
	order         order.Mutants
	pd            pd.Mutants
	host          host.Mutants
	router        router.Mutants
	stop          stopcheck.Mutants
	sharedFsync   bool
	storeMark     bool
	ingestNoFlush bool
	watch         watchsvc.Mutants
	sources       remote.Mutants
	noIndex       bool
	noExtend      bool
	noConfirm     bool
	noHandover    bool
	noProbes      bool
	noGrace       bool
	renewEnding   bool
	noReplace     bool
	noRelay       bool

	recovery                        recovery.Mutants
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
	set             func(*mutants)
}

// Mutants are all rules that can be dropped; each must be caught by one of its symptoms.
var Mutants = slices.Concat([]Mutant{
	{"evalearly", "E2", "", []string{"evaluated on another state", "a sequential store"},
		func(m *mutants) { m.region.EvalEarly = true }},
	{"recentstays", "E2", "transfer", []string{"evaluated on another state", "follows version", "a sequential store"},
		func(m *mutants) { m.region.RecentStays = true }},
	{"forward", "E1", "transfer", []string{"evaluated on another state", "follows version", "a sequential store", "a revision that was never given", "this replica counts"},
		func(m *mutants) { m.region.Forward, m.raft.Forward = true, true }},
	{"commitfromitem", "O1", "partition", []string{"I6", "I3", "I8", "this replica counts"},
		func(m *mutants) { m.region.CommitFromItem = true }},
	{"sealuncommitted", "P4", "forget", []string{"LIVENESS"},
		func(m *mutants) { m.region.SealUncommitted = true }},
	{"nosealreload", "O4", "tiny", []string{"LIVENESS"},
		func(m *mutants) { m.region.NoSealReload = true }},
	{"truncapplied", "D6", "crash", []string{"entries are missing"},
		func(m *mutants) { m.region.TruncApplied = true }},
	{"snapnocum", "D1", "snapshot", []string{"this replica counts"},
		func(m *mutants) { m.region.SnapNoCum = true }},
	{"delta", "P1", "", []string{"this replica counts", "I1"},
		func(m *mutants) { m.order.Delta, m.pd.Delta = true, true }},
	{"fromidx", "P2", "", []string{"LIVENESS"},
		func(m *mutants) { m.region.FromIdx = true }},
	{"noquorum", "S1", "oracle", []string{"I2: read"},
		func(m *mutants) { m.pd.ReadPointWithoutQuorum = true }},
	{"storemark", "S2", "stream", []string{"I4"},
		func(m *mutants) { m.storeMark = true; m.order.PerStoreMark = true }},
	{"lrev", "S1", "stream", []string{"I4"},
		func(m *mutants) { m.region.LRevision = true }},
	{"sharedfsync", "A1", "partition", []string{"I8: op", "this replica counts", "LIVENESS", "the log has term"},
		func(m *mutants) { m.sharedFsync = true }},
	{"sealping", "O2", "", []string{"B2", "LIVENESS"},
		func(m *mutants) { m.region.SealPing = true }},
	{"ingestnoflush", "D3", "snapshot", []string{"entries are missing", "I3", "hole"},
		func(m *mutants) { m.ingestNoFlush = true }},
	{"nouninit", "B6", "splitmove", []string{"LIVENESS"},
		func(m *mutants) { m.raft.NoUninitialisedVoters = true }},
	{"nofence", "F2", "fence", []string{"F2"},
		func(m *mutants) { m.region.NoFence, m.order.NoFence, m.pd.NoFence = true, true, true }},
	{"earlyack", "I8", "crash", []string{"I8"},
		func(m *mutants) { m.raft.EarlyAcknowledge, m.uncheckedMessages = true, true }},
	{"earlyvote", "D7", "", []string{"D7: MsgVote"},
		func(m *mutants) { m.raft.EarlyVote = true }},
	{"wontwice", "D7", "elections", []string{"is won twice"},
		func(m *mutants) { m.raft.EarlyVote, m.uncheckedMessages = true, true }},
	{"walpriority", "A1", "one", []string{"I8", "I3", "this replica counts", "LIVENESS", "the log has term"},
		func(m *mutants) { m.priorityInSharedFsync = true }},
	{"earlyread", "A13", "oracle", []string{"I2: read"},
		func(m *mutants) { m.pd.EarlyRead = true }},
	{"forgetall", "P4", "stream", []string{"LIVENESS"},
		func(m *mutants) { m.order.ForgetAll, m.pd.ForgetAll = true, true }},
	{"nolockcheck", "T1", "txns", []string{"serializability", "evaluated on another state"},
		func(m *mutants) { m.region.NoLockCheck = true }},
	{"norangelock", "T1", "txns", []string{"serializability"},
		func(m *mutants) { m.router.NoRangeLock = true }},
	{"repeatunknown", "E6", "unknown", []string{"E6"},
		func(m *mutants) { m.router.RepeatUnknown = true }},
	{"roskip", "T2", "txns", []string{"serializability"},
		func(m *mutants) { m.router.SkipReaders = true }},
	{"level", "P2", "txns", []string{"which is not prepared here", "atomicity", "I3: attempt", "T3"},
		func(m *mutants) { m.region.FactsAsLevel, m.pd.FactsAsLevel = true, true }},
	{"decfirst", "P3", "txns", []string{"I1", "serializability", "which is not prepared here", "LIVENESS"},
		func(m *mutants) { m.region.DecisionsFirst, m.pd.DecisionsFirst = true, true }},
	{"norelay", "B14", "cutlinks", []string{"PROGRESS"},
		func(m *mutants) { m.noRelay = true }},
	{"lockunordered", "T5", "locks", []string{"PROGRESS"},
		func(m *mutants) { m.router.Unordered = true }},
	{"lockanyage", "T5", "wide", []string{"PROGRESS"},
		func(m *mutants) { m.region.LocksAnyAge = true }},
	{"lockagedfirst", "T5", "rush", []string{"PROGRESS"},
		func(m *mutants) { m.region.AgedGoFirst = true }},
	{"snapnoprep", "D1", "snapshot", []string{"which is not prepared here"},
		func(m *mutants) { m.region.SnapNoPrepared = true }},
	{"fencekeepslocks", "F3", "fencedtxns", []string{"F3"},
		func(m *mutants) { m.region.FenceKeepsLocks, m.region.NoLockFenceCheck = true, true }},
	{"nofencecheck", "F5", "fencedtxns", []string{"F5"},
		func(m *mutants) { m.region.NoFenceCheck = true }},
	{"nolockfence", "F5", "fencedtxns", []string{"F5"},
		func(m *mutants) { m.region.NoLockFenceCheck = true }},
	{"sourcecursor", "W1", "watch", []string{"I7"},
		func(m *mutants) { m.watch.SourceCursor = true }},
	{"noreplace", "W2", "cutoff", []string{"W2"},
		func(m *mutants) { m.noReplace = true }},
	{"onenometa", "D1", "onegroup", []string{"was not ordered", "I2: read"},
		func(m *mutants) { m.region.PositionNoMeta = true }},
	{"onenoquorum", "S1", "onegroup", []string{"I2: read"},
		func(m *mutants) { m.region.NoReadQuorum = true }},
	{"noreset", "W3", "watch", []string{"I7"},
		func(m *mutants) { m.sources.NoReset = true }},
	{"dropcursor", "W4", "movewatch", []string{"I7"},
		func(m *mutants) { m.sources.DropCursor = true }},
	{"unownedhistory", "W4", "movewatch", []string{"I7"},
		func(m *mutants) { m.sources.UnownedHistory = true }},
	{"frontierheader", "W7", "watch", []string{"W7"},
		func(m *mutants) { m.watch.FrontierHeader = true }},
	{"stayidle", "W9", "watch", []string{"I7", "which is complete through"},
		func(m *mutants) { m.watch.StayIdle = true }},
	{"keepfilter", "W10", "filters", []string{"I7", "healing watch"},
		func(m *mutants) { m.watch.KeepFilter = true }},
	{"joinkeepsfilter", "W10", "filters", []string{"I7", "healing watch"},
		func(m *mutants) { m.watch.JoinKeepsFilter = true }},
	{"readfiltered", "W11", "filters", []string{"I7", "healing watch"},
		func(m *mutants) { m.watch.ReadFiltered = true }},
	// Random schedules seldom reach ServeFiltered, so TestFilterRules in watchsvc/remote catches it.
	{"staylazy", "W12", "filters", []string{"W12"},
		func(m *mutants) { m.sources.StayLazy = true }},
	{"historynorecheck", "X4", "movewatch", []string{"I7"},
		func(m *mutants) { m.sources.NoOwnershipCheck = true }},
	{"snapfloorlate", "C1", "snapreads", []string{"I4", "I7"},
		func(m *mutants) { m.region.SnapFloorLate = true }},
	{"localordinals", "R1", "txns", []string{"holds", "I7"},
		func(m *mutants) { m.region.LocalOrdinals = true }},
	{"noindex", "R2", "watch", []string{"I7"},
		func(m *mutants) { m.noIndex = true }},
	{"removefirst", "C1", "snapreads", []string{"I4", "I7"},
		func(m *mutants) { m.host.RemoveFirst = true }},
	{"ignorepins", "C4", "export", []string{"C4"},
		func(m *mutants) { m.host.IgnorePins = true }},
	{"reconcilestale", "Q3", "repair", []string{"lost acknowledged entries", "I8"},
		func(m *mutants) { m.host.ReconcileStale = true }},
	{"leaseonespan", "L1", "leases", []string{"L2"},
		func(m *mutants) { m.region.LeaseOneSpan = true }},
	{"leasenolock", "L2", "leases", []string{"L2"},
		func(m *mutants) { m.region.LeaseNoLock = true }},
	{"leasenoreread", "L2", "leases", []string{"L2"},
		func(m *mutants) { m.router.Revocation.NoRecheck = true }},
	{"leasetokens", "L3", "leases", []string{"L2"},
		func(m *mutants) { m.region.LeaseTokensStay = true }},
	{"leaseattachfirst", "L3", "leases", []string{"L2"},
		func(m *mutants) { m.region.LeaseAttachFirst = true }},
	{"leaseregisterheld", "L4", "locks", []string{"PROGRESS"},
		func(m *mutants) { m.router.RegisterHeld = true }},
	{"leasenoextend", "L6", "deposed", []string{"L5"},
		func(m *mutants) { m.noExtend = true }},
	{"leasenoconfirm", "L6", "deposed", []string{"L5", "L6"},
		func(m *mutants) { m.noConfirm = true }},
	{"leasenohandover", "L8", "leases", []string{"L8"},
		func(m *mutants) { m.noHandover = true }},
	{"leaseanyterm", "L5", "deposed", []string{"L5"},
		func(m *mutants) { m.region.LeaseAnyTerm = true }},
	{"leasenodoubt", "L5", "leaseinherit", []string{"L5"},
		func(m *mutants) { m.region.LeaseNoDoubt = true }},
	{"leaserenewending", "L5", "leases", []string{"L5"},
		func(m *mutants) { m.renewEnding = true }},
	{"splitnofence", "E3", "split", []string{"I9", "is not the only one", "evaluated on another state"},
		func(m *mutants) { m.region.NoSplitFence = true }},
	{"splitlocks", "I9", "split", []string{"I9"},
		func(m *mutants) { m.region.SplitLocksStay = true }},
	{"splitleases", "L1", "split", []string{"L2"},
		func(m *mutants) { m.region.SplitLeasesStay = true }},
	{"splitempty", "D4", "splitsnap", []string{"I4", "I7", "entries are missing"},
		func(m *mutants) { m.host.EmptyChild = true }},
	{"leaseanygrant", "L7", "leases", []string{"L5"},
		func(m *mutants) { m.router.Revocation.AnyGrant = true }},
}, memberMutants, convertMutants, mergeMutants, bulkMutants, directMutants, aheadMutants, earlyMutants, recoveryMutants, outageMutants, overloadMutants, healthMutants, countMutants, getMutants)

func mutantByName(name string) (mutants, bool) {
	m := mutants{}
	m.pd.DecidedMax = 6 // so that schedules reach what is forgotten
	if name == "" {
		return m, true
	}
	for _, x := range Mutants {
		if x.Name == name {
			x.set(&m)
			return m, true
		}
	}
	return m, false
}
