// Package rpcid is the table of method numbers for calls between stores. It is a leaf that every
// package may import. A released number keeps its meaning and is never reused.
//
// Numbers 1 to 31 belong to the placement group; see order.Method.
package rpcid

// Requests to a region's replicas (32 to 63).
const (
	Write   = 32
	Read    = 33
	Lock    = 34
	Prepare = 35
	Release = 36
	Leases  = 38 // renewals and time-to-live queries

	ReadBatch = 39 // read many regions of one store
	RenewLock = 48 // extend the lock of a long attempt

	PrepareDirect = 49 // lock, evaluate and prepare
)

// Requests to a store (64 to 79).
const (
	Transfer     = 64 // transfer a group's leadership
	Meta         = 65 // propose a placement event in single-group mode
	Hash         = 66
	WatchPoll    = 67 // wait for new events
	WatchHistory = 68 // read a page of past events
	// 69 read one previous value. Do not reuse it.
	Split       = 70
	Token       = 71 // check an auth token with another member
	WatchLookup = 72 // read many previous values
	TokenIssued = 79 // announce a new auth token

	WatchHistoryBatch = 73 // WatchHistory for many regions
	WatchLookupBatch  = 74 // WatchLookup for many regions; likewise
)

// Joining and cluster versions (80 to 89).
const (
	MemberStatus = 80 // exchange member tables and supported versions
)

// Membership and placement (90 to 95).
const (
	ChangePeers = 90 // one step of a replica move
	ReportPeers = 91 // the progress of replicas, from their leaders
)

// The scheduler (96 to 103).
const (
	StoreStats      = 96
	AutoSplit       = 97 // choose keys and split a region
	SchedulerStatus = 98
	ExplainRegion   = 99
	HoldRegion      = 100 // do not undo a manual leadership transfer
	ReplicaRoom     = 101 // whether more replicas would fit
)

// Backups (112 to 115).
const (
	OldestPin = 112 // the lowest revision that MVCC GC must keep readable

	SurveyReplicas = 113 // how far replicas are complete, for a snapshot without a quorum
	ReadSurvivor   = 114 // a page of such a snapshot; likewise
)

// Diagnostics (120 to 124).
const (
	NodeReport  = 120
	LoadHistory = 121
	Zone        = 122 // the receiver's zone

	UsagePage    = 123 // the sizes of a replica's keys
	UsageTraffic = 124 // the request rates at the receiver's gateway
)

// Disks (130).
const (
	DiskStatus = 130 // sizes, and whether the disk is slow
)

// Health and corruption checks (136 to 141).
const (
	HealthNotice = 136 // the sender's replicas that have problems
	Digest       = 137 // hash a replica
	Suspect      = 138 // the receiver's replica differs from the majority
	Compared     = 139 // the outcome of a comparison
	RepairTurn   = 140 // one store restarts for a repair at a time; likewise
	PDDigest     = 141 // hash the receiver's copies of PD's state; release 0.9 refuses it
)

// Administration (151 to 160).
const (
	DescribeReplicas = 151 // term, position and size of the receiver's replicas
	InspectSurvivors = 152 // what the receiver holds of regions that lost members
	StandbyStatus    = 153 // how far a standby's leader has followed its source
	LimitUpdate      = 160 // exchange the limits on prefixes for counters
)

// Authentication (170 to 171).
const (
	TokenList  = 170 // the receiver's simple tokens, for a member that starts
	FenceHolds = 171 // the sender's requests for which settings changes wait
)
