package region

import (
	"cmp"
	"slices"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// inheritedRevocations are the undecided attempts of earlier terms that delete a lease's record. One may be an expiry
// that still commits, and the new leader's timers know nothing of it, so its leases must not be renewed (L5).
type inheritedRevocations []pdpb.AttemptID

// set takes the revocations among some prepared attempts, and reports their leases if that is a change.
func (v *inheritedRevocations) set(prepared []regionpb.Prepared, report func(leases []int64)) {
	var attempts inheritedRevocations
	var leases []int64
	for i := range prepared {
		before := len(leases)
		for _, x := range prepared[i].Records {
			if x.Key.Kind == mvcc.RecordLease && len(x.Value) == 0 {
				leases = append(leases, x.Key.ID)
			}
		}
		if len(leases) > before {
			attempts = append(attempts, prepared[i].Attempt)
		}
	}
	if report != nil && !slices.Equal(*v, attempts) {
		report(leases)
	}
	*v = attempts
}

// narrow drops the attempts that are not prepared any more. prepared is sorted by attempt.
func (v *inheritedRevocations) narrow(prepared []regionpb.Prepared, report func(leases []int64)) {
	decided := func(attempt pdpb.AttemptID) bool {
		_, ok := slices.BinarySearchFunc(prepared, attempt, func(p regionpb.Prepared, id pdpb.AttemptID) int { return cmp.Compare(p.Attempt, id) })
		return !ok
	}
	if slices.ContainsFunc(*v, decided) {
		v.set(slices.DeleteFunc(slices.Clone(prepared), func(p regionpb.Prepared) bool { return !slices.Contains(*v, p.Attempt) }), report)
	}
}
