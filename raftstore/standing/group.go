package standing

import (
	"slices"

	"braid/internal/raftid"
)

// Voter is what a replica knows of one voter of its group.
type Voter struct {
	Replica raftid.ReplicaID
	Local   bool
	// Incoming and Outgoing name the halves of a joint configuration that it votes in. Otherwise all are Incoming.
	Incoming, Outgoing bool
	Standing           Standing
	// Only a leader knows these: the voter needs a snapshot, or entries do not reach it although heartbeats do.
	NeedsCopy, Blocked bool
}

// Voters are all voters of a group, by replica id.
type Voters []Voter

// quorum reports whether the live voters that match are a majority of both halves of the configuration.
func (vs Voters) quorum(match func(Voter) bool) bool {
	majority := func(votes func(Voter) bool) bool {
		all, matching := 0, 0
		for _, v := range vs {
			if votes(v) {
				all++
			}
			if votes(v) && v.Standing != Down && match(v) {
				matching++
			}
		}
		return all == 0 || matching >= raftid.Quorum(all)
	}
	return majority(func(v Voter) bool { return v.Incoming }) && majority(func(v Voter) bool { return v.Outgoing })
}

// othersCanElect reports whether the others need no vote of the local replica, which refuses it if its log is longer.
func (vs Voters) othersCanElect() bool { return vs.quorum(func(v Voter) bool { return !v.Local }) }

// WaitsForCopy reports whether the group can commit nothing until a snapshot has arrived. A new term would only start
// that again (K11).
func (vs Voters) WaitsForCopy() bool { return !vs.quorum(func(v Voter) bool { return !v.NeedsCopy }) }

// Turn returns how many voters campaign before the local one when a leader is lost. Equals begin with another voter in
// each group, so that one member's leaders do not all go to the same other one. ok is false if it cannot lead.
func (vs Voters) Turn(group raftid.GroupID, lost raftid.ReplicaID) (turn int, ok bool) {
	heirs := slices.DeleteFunc(slices.Clone(vs), func(v Voter) bool { return !v.Incoming })
	first := int(uint64(group) % uint64(max(len(heirs), 1)))
	heirs = slices.Concat(heirs[first:], heirs[:first])
	heirs = slices.DeleteFunc(heirs, func(v Voter) bool { return v.Replica == lost })
	heirs = Order(heirs, func(v Voter) Standing { return v.Standing })
	turn = slices.IndexFunc(heirs, func(v Voter) bool { return v.Local })
	return turn, turn >= 0
}
