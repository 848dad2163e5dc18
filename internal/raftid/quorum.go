package raftid

// Quorum is the smallest majority of so many voters. Every decision about a quorum rests on it. For a group that may be
// in a joint configuration, use pdpb.Descriptor.QuorumOf, which asks both halves.
func Quorum(voters int) int { return voters/2 + 1 }

// IsQuorum reports whether those that count are a quorum of one set of voters.
func IsQuorum[V any](voters []V, counts func(V) bool) bool {
	counted := 0
	for _, v := range voters {
		if counts(v) {
			counted++
		}
	}
	return counted >= Quorum(len(voters))
}
