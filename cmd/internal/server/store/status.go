package store

import (
	"iter"

	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region"
	"braid/region/host"
)

// ReplicaStatus is the published state of a local replica. Reading it neither wakes an idle group nor waits for a
// stuck one.
type ReplicaStatus struct {
	Region      pdpb.RegionID
	Initialized bool
	// Running is false, and Group zero, until the Raft group has started.
	Running           bool
	Group             raftstore.GroupStatus
	ReceivingSnapshot bool
	Position          region.Position
	Stats             region.Stats
	// NewestItem is the last order item that PD's stream has brought. It shows pending work even if the group hangs.
	NewestItem uint64
	// Requests counts what the replica has served since it started.
	Requests uint64
}

// Applied is the log index through which the replica has applied. It passes entries that need no order item.
func (s *ReplicaStatus) Applied() uint64 { return max(s.Stats.AppliedIndex, s.Position.Index) }

// Ordered is the log index through which entries have their order items. An item can reach a follower before the
// commit index does, or even before the entries.
func (s *ReplicaStatus) Ordered() uint64 {
	return max(min(s.Stats.OrderedIndex, s.Group.Committed), s.Applied())
}

// Pending reports whether the replica has entries or order items to apply, or leads and has unfinished requests.
func (s *ReplicaStatus) Pending() bool {
	g := &s.Group
	behind := s.NewestItem > s.Position.Item || g.Committed > s.Position.Index
	return behind || g.Leading && (g.Last > s.Position.Index || g.Quiesced && s.Stats.Queued > 0)
}

// Progress changes whenever the replica applies something.
func (s *ReplicaStatus) Progress() uint64 {
	return s.Position.Index + s.Position.Item + s.Stats.Applied + s.Stats.Swept
}

// ItemsRetained is the number of applied order items that PD must still keep.
func (s *ReplicaStatus) ItemsRetained() uint64 {
	return s.Position.Item - min(s.Position.Item, s.Position.Sealed)
}

// ReplicaStatus returns nil if the region has no local replica.
func (s *Store) ReplicaStatus(id pdpb.RegionID) *ReplicaStatus {
	if r := s.cfg.Host.Get(id); r != nil {
		return s.statusOf(r)
	}
	return nil
}

// ReplicaStatuses yields the status of every local replica.
func (s *Store) ReplicaStatuses() iter.Seq[*ReplicaStatus] {
	return func(yield func(*ReplicaStatus) bool) {
		for _, r := range s.cfg.Host.All() {
			if !yield(s.statusOf(r)) {
				return
			}
		}
	}
}

// statusOf reads the targets before the position, so that a replica that keeps up does not seem to lag.
func (s *Store) statusOf(r *host.Replica) *ReplicaStatus {
	st := &ReplicaStatus{Region: r.ID(), Initialized: r.Initialized(), ReceivingSnapshot: s.cfg.Raft.ReceivingSnapshot(r.ID()), Requests: Requests(r)}
	st.Group, st.Running = s.cfg.Raft.Status(r.ID())
	if _, newest, subscribed := s.cfg.Oracle.Client.State(r.ID()); subscribed {
		st.NewestItem = newest
	}
	st.Position, st.Stats = r.Applied(), r.Stats()
	return st
}

// Requests sums a replica's traffic of all kinds.
func Requests(r *host.Replica) (sum uint64) {
	for _, n := range r.Traffic() {
		sum += n
	}
	return sum
}
