package pdpb

import (
	"errors"
	"fmt"
	"slices"

	"braid/internal/raftid"
)

// Role is a replica's part in its group's configuration.
type Role uint8

const (
	// Voter votes, in both halves of a joint configuration.
	Voter Role = iota
	// Learner receives the log and does not vote.
	Learner
	// Incoming votes only in the new half of a joint configuration.
	Incoming
	// Demoting votes only in the old half of a joint configuration, and becomes a Learner.
	Demoting
)

func (r Role) String() string {
	return enumName(r, "voter", "learner", "incoming", "demoting")
}

func enumName[T ~uint8 | ~uint32](v T, names ...string) string {
	if uint64(v) < uint64(len(names)) {
		return names[v]
	}
	return fmt.Sprintf("unknown(%d)", uint32(v))
}

// PeerOn returns the group's replica on a store.
func (r *Descriptor) PeerOn(store raftid.StoreID) (Peer, bool) {
	for _, p := range r.Peers {
		if p.Store == store {
			return p, true
		}
	}
	return Peer{}, false
}

// HasRole reports whether the group has a replica with that role on a store.
func (r *Descriptor) HasRole(store raftid.StoreID, role Role) bool {
	p, ok := r.PeerOn(store)
	return ok && p.Role == role
}

// StoreOf returns the store of a replica.
func (r *Descriptor) StoreOf(id raftid.ReplicaID) (raftid.StoreID, bool) {
	for _, p := range r.Peers {
		if p.Replica == id {
			return p.Store, true
		}
	}
	return 0, false
}

// Joint reports whether the group is in a joint configuration.
func (r *Descriptor) Joint() bool {
	return slices.ContainsFunc(r.Peers, func(p Peer) bool { return p.Role == Incoming || p.Role == Demoting })
}

// Voters returns the stores that vote; in a joint configuration, those of its new half.
func (r *Descriptor) Voters() []raftid.StoreID {
	stores := make([]raftid.StoreID, 0, len(r.Peers))
	for _, p := range r.Peers {
		if p.Role == Voter || p.Role == Incoming {
			stores = append(stores, p.Store)
		}
	}
	return stores
}

// NextReplicaID is the id that the group's next replica gets. Ids are never reused.
func (r *Descriptor) NextReplicaID() raftid.ReplicaID {
	next := max(r.NextReplica, 1)
	for _, p := range r.Peers {
		next = max(next, p.Replica+1)
	}
	return next
}

// Removed reports whether the descriptor proves that a replica was removed: its id has been allocated and is
// no longer listed (X1).
func (r *Descriptor) Removed(id raftid.ReplicaID) bool {
	_, listed := r.StoreOf(id)
	return !listed && id < r.NextReplicaID()
}

// ChangeKind is one step of a replica move.
type ChangeKind uint32

const (
	// AddLearner creates a learner on Add.
	AddLearner ChangeKind = iota + 1
	// EnterJoint promotes the learner on Add and demotes the voter on Remove. One of them may be zero.
	EnterJoint
	// LeaveJoint completes an EnterJoint.
	LeaveJoint
	// RemoveLearner removes the learner on Remove.
	RemoveLearner
	// Freeze stops all changes of a region, writes included, until the merge Attempt is decided (M5).
	Freeze
)

func (k ChangeKind) String() string {
	return enumName(k, "none", "add-learner", "enter-joint", "leave-joint", "remove-learner", "freeze")
}

// PeerChange asks a group's leader to change its configuration, if the group is still at Epoch (G2).
type PeerChange struct {
	Group       raftid.GroupID
	Epoch       uint64
	Kind        ChangeKind
	Add, Remove raftid.StoreID
	Attempt     AttemptID
}

// String prints the change in one stable line.
func (c PeerChange) String() string {
	s := fmt.Sprintf("r%d epoch=%d %v", c.Group, c.Epoch, c.Kind)
	if c.Add != 0 {
		s += " +" + c.Add.String()
	}
	if c.Remove != 0 {
		s += " -" + c.Remove.String()
	}
	return s
}

// Errors of Descriptor.Change.
var (
	ErrStaleChange   = errors.New("configuration change is for another epoch")
	ErrInvalidChange = errors.New("invalid configuration change")
)

// Change returns the descriptor after a change, at the next epoch. The receiver is not modified.
func (r *Descriptor) Change(c PeerChange) (Descriptor, error) {
	if c.Group != r.ID || c.Epoch != r.Epoch {
		return Descriptor{}, fmt.Errorf("%w: %v, the group is at epoch %d", ErrStaleChange, c, r.Epoch)
	}
	n := *r
	n.Epoch, n.Peers, n.NextReplica = r.Epoch+1, slices.Clone(r.Peers), r.NextReplicaID()
	n.Recovered = Recovered{}
	valid := false
	switch c.Kind {
	case AddLearner:
		_, exists := r.PeerOn(c.Add)
		valid = c.Add != 0 && !exists
		n.Peers = append(n.Peers, Peer{Replica: n.NextReplica, Store: c.Add, Role: Learner})
		n.NextReplica++
	case EnterJoint:
		for i, p := range n.Peers {
			switch p.Store {
			case c.Add:
				n.Peers[i].Role = Incoming
			case c.Remove:
				n.Peers[i].Role = Demoting
			}
		}
		valid = (c.Add == 0 || r.HasRole(c.Add, Learner)) && (c.Remove == 0 || r.HasRole(c.Remove, Voter)) &&
			n.Joint() && len(n.Voters()) > 0
	case LeaveJoint:
		for i, p := range n.Peers {
			switch p.Role {
			case Incoming:
				n.Peers[i].Role = Voter
			case Demoting:
				n.Peers[i].Role = Learner
			}
		}
		valid = true
	case RemoveLearner:
		valid = r.HasRole(c.Remove, Learner)
		n.Peers = slices.DeleteFunc(n.Peers, func(p Peer) bool { return p.Store == c.Remove })
	}
	if !valid || r.Joint() != (c.Kind == LeaveJoint) {
		return Descriptor{}, fmt.Errorf("%w: %v of %v", ErrInvalidChange, c, r)
	}
	return n, nil
}

// GroupReport is what a group's leader knows about its replicas, itself included.
type GroupReport struct {
	Group  raftid.GroupID
	Epoch  uint64
	Leader raftid.StoreID
	Peers  []PeerReport
	// Frozen is the merge attempt for which the region is frozen, or zero. Its copies have flushed the freeze.
	Frozen AttemptID
	// Comparing is set while a change of voters waits for a comparison of the replicas.
	Comparing bool
	// Obstacle names the slow replica or the difference that holds up that change. Undecided is set if only an operator
	// can settle the difference. Release 0.9 sets neither.
	Obstacle  string
	Undecided bool
}

// PeerReport is the progress of one replica.
type PeerReport struct {
	Store raftid.StoreID
	// Copy is set when the replica has durable state and keeps up with its leader.
	Copy bool
	// Lag is the number of committed entries that it lacks.
	Lag uint64
	// SnapshotBytes have been sent of the snapshot in flight, if there is one.
	SnapshotBytes uint64
	// Installing is set while the replica installs or flushes a snapshot that it has received in full.
	Installing bool
}

// Peer returns the progress of the replica on a store, or the zero value.
func (g *GroupReport) Peer(store raftid.StoreID) PeerReport {
	for _, p := range g.Peers {
		if p.Store == store {
			return p
		}
	}
	return PeerReport{}
}
