package pdpb

import (
	"fmt"
	"slices"
	"strings"

	"braid/internal/raftid"
	"braid/mvcc"
)

// Level is the cluster version: the formats and messages that members may use (V1).
type Level uint32

const (
	// LevelStatic has a fixed set of members and no member table.
	LevelStatic Level = 1
	// LevelMembership adds the member table and replica moves.
	LevelMembership Level = 2
	// LevelDirect adds direct attempts and the stage times of forwarded writes.
	LevelDirect Level = 3
	// LevelMetadata lets the engine keep a version's metadata beside its key.
	LevelMetadata Level = 4
	// LevelRecovery adds online recovery and changes of the replica setting.
	LevelRecovery Level = 5
	// LevelImport adds the log entries and the peer call of a standby.
	LevelImport Level = 6
	// LevelMin is the lowest level at which a node serves. A start raises older data to it, so only the code that
	// applies old log entries needs the levels below.
	LevelMin = LevelImport
	// LevelMax is the highest level that this build supports.
	LevelMax = LevelImport
)

// MemberState says whether a member may hold voting replicas.
type MemberState uint32

const (
	// MemberVoter is a full member.
	MemberVoter MemberState = iota
	// MemberLearner holds learner replicas only.
	MemberLearner
	// MemberPromoting is listed as a voter, and is not ready until its replicas vote (N2).
	MemberPromoting
)

func (s MemberState) String() string { return enumName(s, "voter", "learner", "promoting") }

// Member is a row of the member table. Name and ClientURLs are set when it registers.
type Member struct {
	Store
	State MemberState
	// Started is set once a process has claimed the id or registered with it.
	Started bool
	// Claim is the random number of the data directory that claimed the id (N4), or zero.
	Claim uint64
	// Leaving is set while the member's replicas are moved away before its removal (N3).
	Leaving bool
	// Draining is set while the member is to hold no replica that another member can hold.
	Draining bool
}

// peerURLBytesMax bounds one member's URLs, because the member table is sent and stored whole.
const peerURLBytesMax = 4 << 10

// PeerURLsFit reports whether a request may give a member these URLs.
func PeerURLsFit(urls []string) bool { return len(strings.Join(urls, ",")) <= peerURLBytesMax }

// CanVote reports whether the member counts toward the number of voters that groups should have (N1).
func (m *Member) CanVote() bool {
	return !m.Leaving && (m.State == MemberVoter || m.State == MemberPromoting && m.Started)
}

// Status names what the member is doing in one word.
func (m *Member) Status() string {
	switch {
	case m.Leaving:
		return "leaving"
	case m.Draining:
		return "draining"
	}
	return m.State.String()
}

// Move is an operator's request to move a group's voter to another store.
type Move struct {
	Group    raftid.GroupID
	From, To raftid.StoreID
}

// Cluster is the member table. It is immutable: a change makes a copy with the next Version.
type Cluster struct {
	Version  uint64
	Level    Level
	Replicas int              // voters of a region, given enough members (N1)
	Members  []Member         // by id
	Removed  []raftid.StoreID // ascending; these ids are never used again
	// PD is the placement group. In single-group mode it is the one region.
	PD     Descriptor
	Moves  []Move  // unfinished, at most one per group
	Merges []Merge // unfinished, at most one per region
	// Paused keeps the scheduler from starting operators.
	Paused bool
	// LeaseRepair is the revision of a recovery that lost writes, until keys and lease records agree again (U9).
	LeaseRepair mvcc.Revision
}

// MultiGroup reports whether there is a table and its placement group is a Raft group of its own.
func (c *Cluster) MultiGroup() bool { return c != nil && c.PD.ID == raftid.PDGroup }

// Member returns the member with an id.
func (c *Cluster) Member(id raftid.StoreID) (Member, bool) {
	for i := range c.Members {
		if c.Members[i].ID == id {
			return c.Members[i], true
		}
	}
	return Member{}, false
}

// IsRemoved reports whether the removal of a member is recorded.
func (c *Cluster) IsRemoved(id raftid.StoreID) bool {
	_, found := slices.BinarySearch(c.Removed, id)
	return found
}

// MoveOf returns the unfinished move of a group.
func (c *Cluster) MoveOf(group raftid.GroupID) (Move, bool) {
	for _, m := range c.Moves {
		if m.Group == group {
			return m, true
		}
	}
	return Move{}, false
}

// String prints the table, a line for each member and move.
func (c *Cluster) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "members v%d level=%d replicas=%d removed=%v pd=[%v]\n", c.Version, c.Level, c.Replicas, c.Removed, &c.PD)
	for i := range c.Members {
		m := &c.Members[i]
		fmt.Fprintf(&b, "  %s %s started=%t\n", m.ID, m.Status(), m.Started)
	}
	for _, m := range c.Moves {
		fmt.Fprintf(&b, "  move r%d from %s to %s\n", m.Group, m.From, m.To)
	}
	for _, m := range c.Merges {
		fmt.Fprintf(&b, "  merge %v\n", m)
	}
	return b.String()
}

// CommandKind says what a Command does, and which of its fields count.
type CommandKind uint32

const (
	// RaiseLevel creates the table from the registered stores: Level, Replicas, and PD in multi-group mode.
	// Above LevelMembership it takes only Level, which must be the next one.
	RaiseLevel CommandKind = iota + 1
	// AddMember adds Member: PeerURLs, Learner, LearnersMax.
	AddMember
	// ClaimMember binds Member to the data directory that holds Claim. Repeating it succeeds.
	ClaimMember
	// UpdateMember replaces the PeerURLs of Member.
	UpdateMember
	// PromoteMember begins to promote the learner Member.
	PromoteMember
	// FinishPromotion makes Member a voter, once its replicas vote.
	FinishPromotion
	// RemoveMember marks Member as leaving.
	RemoveMember
	// FinishRemoval removes Member, once no group names it.
	FinishRemoval
	// DrainMember marks Member as draining.
	DrainMember
	// UndrainMember undoes DrainMember. Replicas do not move back.
	UndrainMember
	// StartMove records Move. The record is dropped when the move is complete.
	StartMove
	// CancelMove drops the move of Move.Group. A joint configuration still completes.
	CancelMove
	// ReadTable changes nothing. Like every command, it returns the table as of its place in the order.
	ReadTable
	// StartMerge records a merge of Merge.Left and Merge.Right. The record is dropped when it completes or fails.
	StartMerge
	// CancelMerge drops the merge that involves Merge.Left, and unfreezes its regions.
	CancelMerge
	// OpenMerge gives Merge an attempt, once its regions are on the same stores.
	OpenMerge
	// CommitMerge replaces the regions of Merge. Every replica must have flushed its freeze (M5).
	CommitMerge
	// Convert changes a single-group cluster to multi-group mode (V3). Repeating it succeeds.
	Convert
	// PauseScheduler sets Cluster.Paused.
	PauseScheduler
	// ResumeScheduler clears it.
	ResumeScheduler
	// ReadPositions changes nothing, and returns the order's positions of the regions in Recovery.
	ReadPositions
	// RecoverRegions replaces the regions in Recovery, and marks its lost members as leaving (U4).
	RecoverRegions
	// FinishLeaseRepair clears Cluster.LeaseRepair if that is Revision.
	FinishLeaseRepair
	// SetReplicas sets Cluster.Replicas to Replicas. It needs LevelRecovery.
	SetReplicas
)

func (k CommandKind) String() string {
	return enumName(k, "none", "raise-level", "add", "claim", "update", "promote", "finish-promotion",
		"remove", "finish-removal", "drain", "undrain", "start-move", "cancel-move", "read-table",
		"start-merge", "cancel-merge", "open-merge", "commit-merge", "convert", "pause-scheduler", "resume-scheduler",
		"read-positions", "recover-regions", "finish-lease-repair", "set-replicas")
}

// Command changes the member table. Its preconditions are checked when it is applied.
type Command struct {
	Kind CommandKind
	// IfVersion, unless zero, is the version of the table on which the sender made its own checks.
	IfVersion   uint64
	Member      raftid.StoreID
	PeerURLs    []string
	Learner     bool
	LearnersMax int
	Claim       uint64
	Move        Move
	Merge       Merge
	Level       Level
	Replicas    int
	PD          Descriptor
	Recovery    Recovery
	Revision    mvcc.Revision
}

// String prints the command in one stable line.
func (c *Command) String() string {
	switch c.Kind {
	case RaiseLevel:
		return fmt.Sprintf("%v %d replicas=%d", c.Kind, c.Level, c.Replicas)
	case StartMove, CancelMove:
		return fmt.Sprintf("%v r%d from %s to %s", c.Kind, c.Move.Group, c.Move.From, c.Move.To)
	case StartMerge, CancelMerge, OpenMerge, CommitMerge:
		return fmt.Sprintf("%v %v", c.Kind, c.Merge)
	case Convert, PauseScheduler, ResumeScheduler:
		return c.Kind.String()
	case ReadPositions, RecoverRegions:
		return fmt.Sprintf("%v lost=%v regions=%d", c.Kind, c.Recovery.Lost, len(c.Recovery.Regions))
	case FinishLeaseRepair:
		return fmt.Sprintf("%v %d", c.Kind, c.Revision)
	case SetReplicas:
		return fmt.Sprintf("%v %d", c.Kind, c.Replicas)
	case AddMember:
		return fmt.Sprintf("%v %s learner=%t", c.Kind, c.Member, c.Learner)
	}
	return fmt.Sprintf("%v %s", c.Kind, c.Member)
}

// Refusal is the reason why a Command changed nothing. Zero means that it was accepted.
type Refusal uint8

// The numbers are part of the wire format.
const (
	RefusedInvalid Refusal = iota + 1
	RefusedLevel
	RefusedStale
	RefusedNotFound
	RefusedMemberExists
	RefusedPeerURLExists
	RefusedTooManyLearners
	RefusedNotLearner
	RefusedLearnerNotReady
	RefusedNotEnoughStarted
	RefusedUnhealthy
	RefusedClaimed
	RefusedUnfinished
	RefusedTooFewStores
	RefusedNoRegion
	RefusedNoSource
	RefusedTargetHasReplica
	RefusedBadTarget
	RefusedMoving
	RefusedTooManyMoves
	RefusedNotAdjacent
	RefusedMerging
	RefusedTooManyMerges
	RefusedCannotMerge
	RefusedChanging
	RefusedReplicaCount
	RefusedReplicasLevel
	RefusedSingleGroup
	RefusedTooFewVoters
	RefusedNoRoom
)

var refusalTexts = []string{
	0:                       "not refused",
	RefusedInvalid:          "invalid membership request",
	RefusedLevel:            "the cluster version does not support membership changes",
	RefusedStale:            "the member table has changed",
	RefusedNotFound:         "member not found",
	RefusedMemberExists:     "member ID already exists",
	RefusedPeerURLExists:    "peer URLs already exist",
	RefusedTooManyLearners:  "too many learner members in cluster",
	RefusedNotLearner:       "can only promote a learner member",
	RefusedLearnerNotReady:  "can only promote a learner member which is in sync with leader",
	RefusedNotEnoughStarted: "re-configuration failed due to not enough started members",
	RefusedUnhealthy:        "unhealthy cluster",
	RefusedClaimed:          "member has already been bootstrapped",
	RefusedUnfinished:       "the member's replicas are still being reconfigured",
	RefusedTooFewStores:     "the other members are too few to hold all replicas; add a member first, or remove this one without draining it",
	RefusedNoRegion:         "region not found",
	RefusedNoSource:         "the source store has no voting replica of the region",
	RefusedTargetHasReplica: "the target store already has a replica of the region",
	RefusedBadTarget:        "the target store must be a running voting member that is neither draining nor leaving",
	RefusedMoving:           "another move of the region is in progress",
	RefusedTooManyMoves:     "too many moves are in progress",
	RefusedNotAdjacent:      "the regions are not adjacent",
	RefusedMerging:          "a merge of the region is in progress",
	RefusedTooManyMerges:    "too many merges are in progress",
	RefusedCannotMerge:      "the regions cannot merge now",
	RefusedChanging:         "a member is being added, promoted or removed; wait for that to finish, or remove a member that will not start",
	RefusedReplicaCount:     "the number of replicas must be 3, 5 or 7",
	RefusedReplicasLevel:    "cluster version 5 is required; run every member with this release and without --hold-cluster-version",
	RefusedSingleGroup:      "a single-group cluster has a replica on every member",
	RefusedTooFewVoters:     "each replica needs a running voting member that is neither draining nor leaving",
	RefusedNoRoom:           "the members lack the disk space or quota for more replicas",
}

func (r Refusal) Error() string { return enumName(r, refusalTexts...) }
