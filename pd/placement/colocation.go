package placement

import "slices"

// colocates reports whether region leaders belong with pd's leader. A write visits both, and takes fewer messages and
// syncs if one store is both. While every store applies every write, spreading the leaders would add no processor, so
// no load changes the answer.
func (sc *scorer) colocates() bool {
	self := sc.storeByID[sc.self]
	if !sc.policy.Colocate || self == nil || !self.staying {
		return false
	}
	return !slices.ContainsFunc(sc.stores, func(st *storeState) bool { return st.staying && len(st.regions) < len(sc.regions) })
}
