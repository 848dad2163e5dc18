package pd

import (
	"slices"
	"sync/atomic"

	"braid/pd/order"
	"braid/pd/pdpb"
)

// sharedFsync decides when a region's entry and the cut that orders it may share one sync (N6). That
// takes two things: the WAL writes all groups' records in order, and regions report entries before they
// commit. It is safe only in a cluster of one member.
//
// Every run starts without it. It begins once pd has applied its whole log and this store is the only
// member, so the log itself is the durable record. It ends in two steps. Before pd proposes to add a
// member, regions go back to reporting committed entries. Once that proposal is applied it is durable,
// and so is every entry reported early, as those precede it in the WAL. Only then may pd's records
// overtake others.
//
// It belongs to the group's owner, except for active.
type sharedFsync struct {
	active  atomic.Bool // regions report uncommitted entries
	ordered bool        // the WAL keeps records in order
	decided bool        // this run has had its chance to begin
}

// SharedFsync reports whether regions may report entries that are in the WAL's queue. Any goroutine.
func (r *Replica) SharedFsync() bool { return r.shared.active.Load() }

// stepSharedFsync must run after intake and before propose.
func (r *Replica) stepSharedFsync() {
	s := &r.shared
	if !s.decided && r.cfg.OrderWAL != nil && r.cutter.Opened() && r.machine.Bootstrapped() {
		s.decided = true
		// With one member, no group names another store (N3).
		if len(r.machine.stores) == 1 {
			r.cfg.OrderWAL(true)
			s.ordered = true
			s.active.Store(true)
		}
	}
	if !s.ordered {
		return
	}
	if len(r.machine.stores) > 1 {
		s.active.Store(false)
		s.ordered = false
		r.cfg.OrderWAL(false)
		return
	}
	// If the addition is refused, sharing resumes.
	s.active.Store(!addsMember(r.queue) && !slices.ContainsFunc(r.proposed, func(p proposal) bool { return addsMember(p.requests) }))
}

func addsMember(requests []request) bool {
	for i := range requests {
		if e := &requests[i].event; e.Kind == order.EventCluster && e.Command.Kind == pdpb.AddMember {
			return true
		}
	}
	return false
}
