package recovery

import (
	"slices"

	"braid/internal/raftid"
)

// LeaseNotice belongs in every report of lost writes.
const LeaseNotice = "Existing leases can no longer be renewed, and run out, so that the holders of locks and elections notice the loss."

// losesNothing reports whether the plan is known to keep every acknowledged write. A write is acknowledged after a quorum
// of PD has logged it, so the lost voters must be no quorum.
func (r *Recovery) losesNothing(p *Plan) bool {
	if p.Revision < p.Newest || len(p.Lost) > 0 || len(r.damage.describe()) > 0 || p.standby != nil || r.directory.Cluster == nil {
		return false
	}
	voters := r.directory.Cluster.PD.Voters()
	quorum := raftid.Quorum(len(voters))
	lost := slices.DeleteFunc(voters, func(id raftid.StoreID) bool {
		return slices.ContainsFunc(r.survivors, func(s *survivor) bool { return s.identity.StoreID == id })
	})
	return len(lost) < quorum
}
