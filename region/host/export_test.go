package host

import "braid/internal/raftid"

// Self returns the id of the replica in its group.
func (r *Replica) Self() raftid.ReplicaID { return r.self }
