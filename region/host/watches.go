package host

import (
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region"
)

// WatchTable maps spans to watch sources (W4). The methods are those of watchsvc/remote.Service.
type WatchTable interface {
	Attach(pos *region.Position, source WatchSource)
	Feed(id pdpb.RegionID, events []mvcc.Version, through mvcc.Revision)
	Narrow(id pdpb.RegionID, key []byte)
	Detach(id pdpb.RegionID)
	// ReplicaAdvanced reports that a replica is resolved beyond what it has fed. It must not block.
	ReplicaAdvanced()
}

// WatchSource is what a WatchTable reads from a replica.
type WatchSource = interface {
	CompleteThrough() mvcc.Revision
	Applied() region.Position
	Leader() (leader raftid.StoreID, local bool)
}

// WatchObserver returns an observer that keeps a replica in the table for as long as it has state.
func WatchObserver(r *Replica, table WatchTable) Observer {
	return Observer{
		Created: func(*Replica) {
			if pos := r.Applied(); r.Initialized() {
				table.Attach(&pos, r)
			}
		},
		Observer: region.Observer{
			Events:    func(events []mvcc.Version, through mvcc.Revision) { table.Feed(r.id, events, through) },
			Installed: func(pos *region.Position) { table.Attach(pos, r) },
			Swept:     func(pos *region.Position) { table.Attach(pos, r) },
			Split:     func(child *region.Position) { table.Narrow(r.id, child.Descriptor.Span.Start) },
			Position: func(pos *region.Position) {
				// The watermark counts only now (S2). A reader that Feed woke may have asked too early.
				if r.CompleteThrough() > pos.Revision {
					table.ReplicaAdvanced()
				}
			},
		},
		Removed: func() { table.Detach(r.id) },
	}
}
