package integrity

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"braid/cmd/internal/corruption/integrity/integritypb"
	"braid/internal/background"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// digests are the responses to one request. Replicas that could not respond are absent.
type digests map[raftid.StoreID]*integritypb.DigestResponse

// verdict is the result of a comparison.
type verdict struct {
	complete  bool // every replica responded
	allVoters bool // every voter did
	records   bool // the lease records were compared too
	differs   bool // some replica differs from another
	majority  bool // of all voters has one hash
	conflict  bool // voters differ and there is no majority
	// corroborated is set if no replica differs, and two of the voters that responded are witnesses.
	corroborated bool
	// outliers are known to be wrong. It is empty if the replicas differ, but it is not known which are right.
	outliers []raftid.StoreID
}

func (v *verdict) unanimous() bool { return v.allVoters && !v.differs }

// judge compares the replicas of a region that is not in a joint configuration (Q2). keep, unless it is zero, is the
// store that an operator has declared right.
func judge(d *pdpb.Descriptor, got digests, keep raftid.StoreID) verdict {
	voters := d.Voters()
	v := verdict{
		complete:  len(got) == len(d.Peers),
		allVoters: !slices.ContainsFunc(voters, func(s raftid.StoreID) bool { return got[s] == nil }),
	}
	// Keys come first, because a copy may have earned trust for them and not yet for its lease records.
	hashOf, needed := keysHash, integritypb.Trust_KEYS
	if got.distinct(keysHash) == 1 && got.recordsComparable() {
		v.records, hashOf, needed = true, fullHash, integritypb.Trust_FULL
	}
	v.differs = got.distinct(hashOf) > 1

	var winner string
	votes, witnesses := map[string]int{}, map[string]int{}
	for _, store := range voters {
		r := got[store]
		if r == nil {
			continue
		}
		hash := hashOf(r)
		votes[hash]++
		if r.Trust >= needed {
			witnesses[hash]++
		}
		if votes[hash] >= raftid.Quorum(len(voters)) {
			v.majority, winner = true, hash
		}
	}
	v.conflict = !v.majority && len(votes) > 1
	for _, n := range witnesses {
		v.corroborated = !v.differs && n >= 2
	}

	// A replica and its copy are one witness, however large a majority they make.
	known := v.majority && witnesses[winner] >= min(2, len(voters))
	if keep != 0 {
		known, winner = got[keep] != nil, hashOf(got[keep])
	}
	for _, p := range d.Peers {
		if r := got[p.Store]; known && r != nil && hashOf(r) != winner {
			v.outliers = append(v.outliers, p.Store)
		}
	}
	return v
}

// earned returns the trust that a comparison gives a replica. One that agrees with all voters, or with two witnesses,
// has inherited no fault that the others could reveal.
func (x *comparison) earned(store raftid.StoreID) integritypb.Trust {
	vouched := len(x.outliers) > 0 && x.keep == 0 && !slices.Contains(x.outliers, store)
	switch {
	case !vouched && !x.unanimous():
		return integritypb.Trust_UNKNOWN
	case x.records:
		return integritypb.Trust_FULL
	}
	return integritypb.Trust_KEYS
}

// explain says what follows from a difference.
func (v *verdict) explain(nameOf func(raftid.StoreID) string) string {
	switch {
	case len(v.outliers) > 0:
		return "wrong data on " + joinNames(v.outliers, nameOf) + ", which will be rebuilt"
	case !v.allVoters:
		return "undecided until the other voters respond"
	case v.majority:
		return "undecided, because the replicas that agree may be copies of each other"
	}
	return "undecided, because no hash has a majority"
}

func joinNames(stores []raftid.StoreID, nameOf func(raftid.StoreID) string) string {
	var names []string
	for _, store := range stores {
		names = append(names, nameOf(store))
	}
	return strings.Join(names, " and ")
}

func keysHash(r *integritypb.DigestResponse) string { return string(r.GetVersions()) }

func fullHash(r *integritypb.DigestResponse) string { return keysHash(r) + string(r.GetRecords()) }

func (got digests) distinct(hashOf func(*integritypb.DigestResponse) string) int {
	hashes := map[string]bool{}
	for _, r := range got {
		hashes[hashOf(r)] = true
	}
	return len(hashes)
}

func (got digests) heldBack() (cause background.Cause) {
	for _, r := range got {
		cause = cause.Worse(background.Cause(r.HeldBack))
	}
	return cause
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
func (got digests) describe(d *pdpb.Descriptor, nameOf func(raftid.StoreID) string) string {
	var list []string
	for _, p := range d.Peers {
		list = append(list, nameOf(p.Store)+": "+cmp.Or(got.abbreviate(p.Store), "no response"))
	}
	return strings.Join(list, ", ")
}

// abbreviate returns a member's hashes, or "" if it gave none.
func (got digests) abbreviate(store raftid.StoreID) string {
	r := got[store]
	switch {
	case r == nil:
		return ""
	case got.recordsComparable():
		return fmt.Sprintf("keys %.6x leases %.6x", r.Versions, r.Records)
	}
	return fmt.Sprintf("keys %.6x", r.Versions)
}
