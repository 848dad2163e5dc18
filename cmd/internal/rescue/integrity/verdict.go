package integrity

import (
	"fmt"
	"strings"

	"braid/cmd/internal/rescue/integrity/integritypb"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

// digests are the responses to one request. Replicas that could not respond are absent.
type digests map[raftid.StoreID]*integritypb.DigestResponse

// verdict is the result of a comparison. The zero value means that too few replicas responded.
type verdict struct {
	majority bool             // of all voters has one hash
	outliers []raftid.StoreID // differ from that majority
	conflict bool             // voters differ and there is no majority
	complete bool             // every replica responded
	local    bool             // the replica of the comparing store did
}

func (v verdict) mismatch() bool { return v.conflict || len(v.outliers) > 0 }

// judge compares the replicas of a region that is not in a joint configuration (Q2).
func judge(d *pdpb.Descriptor, got digests) verdict {
	records := got.recordsComparable()
	hashOf := func(r *integritypb.DigestResponse) string {
		if records {
			return string(r.Versions) + string(r.Records)
		}
		return string(r.Versions)
	}
	var v verdict
	var winner string
	voters, votes := d.Voters(), map[string]int{}
	for _, store := range voters {
		if r := got[store]; r != nil {
			hash := hashOf(r)
			if votes[hash]++; votes[hash] > len(voters)/2 {
				v.majority, winner = true, hash
			}
		}
	}
	if !v.majority {
		return verdict{conflict: len(votes) > 1}
	}
	for _, p := range d.Peers {
		if r := got[p.Store]; r != nil && hashOf(r) != winner {
			v.outliers = append(v.outliers, p.Store)
		}
	}
	return v
}

// recordsComparable reports whether all replicas were at rest after the same item.
func (got digests) recordsComparable() bool {
	items := map[uint64]bool{}
	for _, r := range got {
		if len(r.Records) == 0 {
			return false
		}
		items[r.Item] = true
	}
	return len(items) == 1
}

// describe lists the members' hashes for an operator.
func (got digests) describe(d *pdpb.Descriptor) string {
	var list []string
	for _, p := range d.Peers {
		if r := got[p.Store]; r == nil {
			list = append(list, fmt.Sprintf("%s: no response", p.Store))
		} else if got.recordsComparable() {
			list = append(list, fmt.Sprintf("%s: keys %.6x leases %.6x", p.Store, r.Versions, r.Records))
		} else {
			list = append(list, fmt.Sprintf("%s: keys %.6x", p.Store, r.Versions))
		}
	}
	return strings.Join(list, ", ")
}
