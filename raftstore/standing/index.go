package standing

import "math/bits"

// halfwaySamples is after how many samples with progress an Index has covered half of its way. Nobody knows in advance
// how much there is to copy. A minute's worth keeps even a short way advancing for several minutes.
const halfwaySamples = 60

// Index is the Raft index that a member shows while it catches up (K14). Scripts compare it with the leader's before
// they stop another member, and managers evict a learner whose index stalls. PD's own index would not do, because its
// log is small and arrives first.
//
// It stays below what the leader had when the member started, never falls, and advances while data arrives.
type Index struct {
	from, to uint64
	samples  uint64
}

// NewIndex begins where the member was before its start, and approaches the leader's index of that time.
func NewIndex(before, leader uint64) Index {
	to := leader - min(leader, 1)
	return Index{from: min(before, to), to: to}
}

// Advance notes a sample in which data has arrived.
func (x *Index) Advance() { x.samples++ }

// Shown returns what the member reports in place of an index of PD's log.
func (x *Index) Shown(actual uint64) uint64 {
	hi, lo := bits.Mul64(x.to-x.from, halfwaySamples)
	left, _ := bits.Div64(hi, lo, halfwaySamples+x.samples)
	return min(actual, x.to-left)
}
