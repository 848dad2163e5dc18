package pdpb

import (
	"encoding/binary"
	"fmt"
)

// EntryID names one entry of a region's log.
type EntryID struct {
	Region      RegionID
	Incarnation uint32
	Index, Term uint64
}

// EntryIDBytesMin is the size of the shortest encoding of an EntryID.
const EntryIDBytesMin = 4

// LastEntry returns the entry at the report's up-to.
func (r *Report) LastEntry() EntryID {
	return EntryID{Region: r.Region, Incarnation: r.Incarnation, Index: r.Upto, Term: r.UptoTerm}
}

func (e EntryID) String() string {
	return fmt.Sprintf("r%d/%d %d@%d", e.Region, e.Incarnation, e.Index, e.Term)
}

// Append appends the encoding of the id.
func (e EntryID) Append(b []byte) []byte {
	for _, v := range [...]uint64{uint64(e.Region), uint64(e.Incarnation), e.Index, e.Term} {
		b = binary.AppendUvarint(b, v)
	}
	return b
}

// EntryID reads what EntryID.Append wrote.
func (d *Dec) EntryID() EntryID {
	return EntryID{Region: RegionID(d.Uvarint()), Incarnation: uint32(d.Uvarint()), Index: d.Uvarint(), Term: d.Uvarint()}
}

// Fate is what a replica knows about an entry. Once known, it never changes.
type Fate uint8

const (
	// FateUnknown: the entry may still commit, or the replica cannot tell.
	FateUnknown Fate = iota
	// FateCommitted: the entry is committed.
	FateCommitted
	// FateLost: the entry will never commit.
	FateLost
)

func (f Fate) String() string { return enumName(f, "unknown", "committed", "lost") }

// KeepDirectory reports whether a cut with these facts leaves the directory as it is, so that it may be early (Y1).
// That holds for the prepares of transactions, but not for those of a merge.
func KeepDirectory(facts []Fact) bool {
	for i := range facts {
		if !facts[i].IsPrepare() || IsFreeze(facts[i].Participants) {
			return false
		}
	}
	return true
}

// SameVoters reports whether two groups vote on the same stores, and neither is in a joint configuration.
func (r *Descriptor) SameVoters(other *Descriptor) bool {
	return r.votesWithin(other) && other.votesWithin(r)
}

func (r *Descriptor) votesWithin(other *Descriptor) bool {
	for _, p := range r.Peers {
		if p.Role != Learner && (p.Role != Voter || !other.HasRole(p.Store, Voter)) {
			return false
		}
	}
	return true
}
