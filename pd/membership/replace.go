package membership

import (
	"crypto/sha256"
	"encoding/binary"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// ReplacementID returns the id of the member that replaces another, whether or not it has been added. The id is derived
// from the old one, so the table needs no field to link the two, and a repeated request finds the same member. A
// replacement that was removed in turn is skipped.
func ReplacementID(c *pdpb.Cluster, old raftid.StoreID) raftid.StoreID {
	for id := old; ; {
		sum := sha256.Sum256(binary.BigEndian.AppendUint64([]byte("replacement"), uint64(id)))
		id = raftid.StoreID(binary.BigEndian.Uint64(sum[:]))
		if id != 0 && !c.IsRemoved(id) {
			return id
		}
	}
}

// Replacement is a member that takes the place of a leaving or removed one, and does not vote in all its groups yet.
type Replacement struct{ Old, New raftid.StoreID }

// Replacements returns the unfinished replacements. A member appears once for each of its predecessors.
func Replacements(c *pdpb.Cluster) (list []Replacement) {
	arriving := func(m *pdpb.Member) bool { return m.State == pdpb.MemberPromoting && !m.Leaving }
	if count(c, arriving) == 0 {
		return nil
	}
	note := func(old raftid.StoreID) {
		if m, listed := c.Member(ReplacementID(c, old)); listed && arriving(&m) {
			list = append(list, Replacement{old, m.ID})
		}
	}
	for i := range c.Members {
		if c.Members[i].Leaving {
			note(c.Members[i].ID)
		}
	}
	for _, id := range c.Removed {
		note(id)
	}
	return list
}
