// Package reshape is the client's side of `braid store replace` and `braid store remove`: it finds the members, sends
// the requests and describes their progress. The cluster makes all decisions.
package reshape

import (
	"fmt"
	"slices"

	"braid/cmd/internal/base/failure"
	"braid/cmd/internal/rpc/adminpb"
	"braid/internal/raftid"
)

// StateUnstarted is the state of a member that was added and has never run.
const StateUnstarted = "unstarted"

// Label is a member's name, or its id if it has none.
func Label(id uint64, name string) string {
	if name == "" {
		return fmt.Sprintf("%x", id)
	}
	return name
}

// find returns the store that has a name or id. It falls back on removed members, so that a command can be repeated.
func find(pd *adminpb.PDStatusResponse, name string) (*adminpb.Store, error) {
	differs := func(s *adminpb.Store) bool {
		return name == "" || s.Name != name && fmt.Sprintf("%x", s.Id) != name && fmt.Sprint(s.Id) != name
	}
	listed := slices.DeleteFunc(slices.Clone(pd.Stores), differs)
	removed := slices.DeleteFunc(slices.Clone(pd.RemovedStores), differs)
	switch {
	case len(listed) > 1:
		return nil, failure.Invalid.Errorf("%q names several stores; use an id from braid store list", name)
	case len(listed) == 1:
		return listed[0], nil
	case len(removed) > 0: // those of one name have replaced each other, or are equally gone
		return removed[0], nil
	}
	return nil, failure.NotFound.Errorf("no store has the name or id %q; braid store list shows them", name)
}

// checkQuorum explains why a request would only time out.
func checkQuorum(pd *adminpb.PDStatusResponse) error {
	voters, alive := 0, 0
	for _, s := range pd.Stores {
		if s.PdVoter {
			voters++
		}
		if s.PdVoter && s.Alive {
			alive++
		}
	}
	if voters > 0 && alive < raftid.Quorum(voters) {
		return failure.Unreachable.Errorf("the cluster has no quorum: the endpoint reaches %d of the placement group's %d voters; "+
			"start the other members that are down, or use braid recover if they are lost", alive, voters)
	}
	return nil
}

// StatusOf returns the status of a store, or nil if it is not listed.
func StatusOf(st *adminpb.ClusterStatusResponse, id uint64) *adminpb.StoreStatus {
	for _, s := range st.Stores {
		if s.Id == id {
			return s
		}
	}
	return nil
}
