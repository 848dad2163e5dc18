package stopcheck

import (
	"slices"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// links lists each member's peers whose direct link carries data in both directions.
type links map[uint64][]uint64

// linksWithout leaves out the members that are to stop, which may relay for others until then.
func linksWithout(members []*doctorpb.Member, stopped map[uint64]bool) links {
	reaches := func(from, to *doctorpb.Member) bool {
		return !stopped[from.Id] && slices.Contains(from.Report.GetReachable(), to.Id) && !slices.Contains(from.Report.GetBlockedTo(), to.Id)
	}
	l := links{}
	for _, a := range members {
		for _, b := range members {
			if reaches(a, b) && reaches(b, a) {
				l[a.Id] = append(l[a.Id], b.Id)
			}
		}
	}
	return l
}

// connect reports whether two members reach each other directly, or through one relay as the transport does.
func (l links) connect(a, b uint64) bool {
	return a == b || slices.ContainsFunc(l[a], func(via uint64) bool { return via == b || slices.Contains(l[via], b) })
}
