package pdpb

import (
	"bytes"
	"fmt"
	"slices"

	"braid/internal/raftid"
)

// Merge is a request to replace two adjacent regions by a new one.
type Merge struct {
	Left, Right RegionID
	// Attempt is nonzero while the regions are to be frozen. If it commits, it is the new region's id.
	Attempt AttemptID
	// Aborts counts the attempts that failed.
	Aborts int
}

// String prints the merge in one stable line.
func (m Merge) String() string {
	return fmt.Sprintf("r%d+r%d attempt=%d aborts=%d", m.Left, m.Right, m.Attempt, m.Aborts)
}

// Involves reports whether a region is one of the two.
func (m Merge) Involves(id RegionID) bool { return m.Left == id || m.Right == id }

// MergeOf returns the unfinished merge of a region.
func (c *Cluster) MergeOf(id RegionID) (Merge, bool) {
	for _, m := range c.Merges {
		if m.Involves(id) {
			return m, true
		}
	}
	return Merge{}, false
}

// FreezeParticipants returns the participants of a prepare that freezes regions for a merge. The placement group
// is one of them, so the attempt never commits by itself (M5).
func FreezeParticipants(regions ...RegionID) []RegionID {
	return slices.Sorted(slices.Values(append([]RegionID{raftid.PDGroup}, regions...)))
}

// IsFreeze reports whether a prepare with these participants is a freeze.
func IsFreeze(participants []RegionID) bool {
	return len(participants) > 0 && participants[0] == raftid.PDGroup
}

// Precedes reports whether right begins where the region ends.
func (r *Descriptor) Precedes(right *Descriptor) bool {
	return r.Span.End != nil && bytes.Equal(r.Span.End, right.Span.Start)
}

// OnlyVoters reports whether the group has no learner and is not joint.
func (r *Descriptor) OnlyVoters() bool {
	return !slices.ContainsFunc(r.Peers, func(p Peer) bool { return p.Role != Voter })
}

// Colocated reports whether two regions have only voters, on the same stores (M5).
func (r *Descriptor) Colocated(o *Descriptor) bool {
	return len(r.Peers) == len(o.Peers) && r.OnlyVoters() &&
		!slices.ContainsFunc(r.Peers, func(p Peer) bool { return !o.HasRole(p.Store, Voter) })
}

// Merge returns the region that replaces r and right. term is the higher term of their freezes. The new region's
// terms are above it, so no lease expiry or token of an old leader is valid there (L3, L5).
func (r *Descriptor) Merge(right *Descriptor, id RegionID, term uint64) Descriptor {
	z := *r
	z.ID, z.Span.End, z.Epoch, z.Incarnation = id, right.Span.End, max(r.Epoch, right.Epoch)+1, 1
	z.StartTerm, z.Origin, z.NextReplica = term, Origin{Region: r.ID}, max(r.NextReplica, right.NextReplica)
	z.Recovered = Recovered{}
	return z
}

// Merged reports whether a merge created the region.
func (r *Descriptor) Merged() bool { return r.Origin.Region != 0 && r.Origin.Index == 0 }

// Supersedes reports whether the descriptor proves that another region ended in a merge or recovery (X1). A region
// keeps its first key for life, and the epoch of a key's owner only grows.
func (r *Descriptor) Supersedes(old *Descriptor) bool {
	return r.ID != old.ID && r.Epoch > old.Epoch && r.Span.Contains(old.Span.Start)
}
